#!/usr/bin/env bash
# make lint: runs the linters on all Go, Python, JavaScript, Java and shell code, including the
# tests, and the type checkers on the Python and Node.js packages. It also checks the Helm chart and
# the GitHub workflows. It installs the tools first.
#
#   tests/scripts/lint.sh              all languages
#   tests/scripts/lint.sh LANGUAGE…    only these
#   tests/scripts/lint.sh --list       print the languages
#
# The exit code is 1 for findings, and otherwise 77 if a linter cannot be installed here.
set -u
cd "$(dirname "$0")/../.." || exit 1
. tests/scripts/tools.bash

languages=(python js java shell workflows helm go)

# Compiling golangci-lint takes minutes, so it comes from conda-forge if possible.
lint_go() {
	local version=2.12.2
	# The linter caches findings with their absolute paths, and later reads those files to apply its
	# exclusions. With a shared cache, findings from a deleted checkout would make this run fail.
	export GOLANGCI_LINT_CACHE=$tools/linter-cache
	# This linter cannot read the standard library of Go 1.27. Using the oldest Go that we support
	# also checks that the code still compiles with it.
	local -x GOTOOLCHAIN=go1.26.8
	if conda_install "linter-$version" golangci-lint "golangci-lint=$version"; then
		"$tools/linter-$version/bin/golangci-lint" run ./...
	else
		go run "github.com/golangci/golangci-lint/v2/cmd/golangci-lint@v$version" run ./...
	fi
}

# Debian has no ruff, so without micromamba flake8 checks the rules that the two have in common.
lint_python() {
	local ruff=0.16.9 mypy=2.3.0 bin files status=0
	local mypy_flags=(--strict --no-error-summary --cache-dir "$tools/mypy-cache")
	mapfile -t files < <(list_sources '*.py')
	if conda_install "ruff-$ruff-mypy-$mypy" mypy "ruff=$ruff" "mypy=$mypy"; then
		bin=$tools/ruff-$ruff-mypy-$mypy/bin
		"$bin/ruff" check --quiet --no-cache --config tests/scripts/linters/ruff.toml "${files[@]}" || status=1
		"$bin/ruff" format --quiet --no-cache --diff --config tests/scripts/linters/ruff.toml "${files[@]}" || status=1
	else
		bin=/usr/bin
		apt_install flake8 mypy || return
		# E704 contradicts ruff's format, and Debian 12's mypy does not know the module _queue.
		"$bin/flake8" --max-line-length 100 --select E4,E501,E7,E9,F --ignore E704 "${files[@]}" || status=1
		mypy_flags+=(--ignore-missing-imports)
	fi
	"$bin/mypy" "${mypy_flags[@]}" fs/python/lockfs tests/e2e/apps/python/typed.py && return "$status"
}

lint_js() {
	local modules=$tools/js/node_modules files status=0
	mapfile -t files < <(list_sources '*.js' '*.cjs' '*.mjs')
	install_node || return
	if ! cmp -s tests/scripts/linters/package-lock.json "$tools/js/installed.json"; then
		mkdir -p "$tools/js" && cp tests/scripts/linters/package{,-lock}.json "$tools/js" &&
			(cd "$tools/js" && npm ci --loglevel=error --ignore-scripts --no-audit --no-fund && cp package-lock.json installed.json) || return
	fi
	# The program of the package's threads is a string, which the linters need as a file.
	node -e 'process.stdout.write(require("./fs/node/lib/thread-source.js").threadSource)' >"$tools/js/thread.js" || return
	files+=("$tools/js/thread.js")
	"$modules/.bin/prettier" --check --log-level warn --config tests/scripts/linters/prettier.json --ignore-path /dev/null \
		'{fs,tests/e2e/apps,tests/e2e/agreement}/node/**/*.{js,mjs,ts,mts}' "$tools/js/thread.js" || status=1
	NODE_PATH=$modules "$modules/.bin/eslint" --max-warnings 0 --config tests/scripts/linters/eslint.config.cjs "${files[@]}" || status=1
	"$modules/.bin/tsc" --project tests/scripts/linters && return "$status"
}

# The tests compile their own Java programs, also with -Xlint:all -Werror.
lint_java() {
	local files status=0
	apt_install default-jdk-headless checkstyle || return
	mapfile -t files < <(list_sources 'fs/java/src/main/*.java')
	javac --release 17 -encoding UTF-8 -Xlint:all -Xdoclint:all/protected -Werror -d "$tools/java-lint" "${files[@]}" || status=1
	# Checkstyle cannot parse the declaration of a module.
	mapfile -t files < <(list_sources '*.java' | grep -v '/module-info\.java$')
	checkstyle -c tests/scripts/linters/checkstyle.xml "${files[@]}" && return "$status"
}

install_shellcheck() {
	local version=0.11.0
	PATH=$tools/shellcheck-$version/bin:$PATH
	conda_install "shellcheck-$version" shellcheck "shellcheck=$version" || command -v shellcheck >/dev/null || apt_install shellcheck
}

# Scripts in testdata are left out, because they are fragments that a test puts together.
list_shell_scripts() {
	{
		list_sources '*.sh' '*.bash'
		list_sources | grep -E '/[^./]+$' | xargs -d '\n' grep -lIE '^#!.*\<(ba)?sh\>'
	} | grep -v /testdata/
}

lint_shell() {
	local exempt=tests/scripts/linters/shellcheck-errors-only.txt files status=0
	install_shellcheck || return
	mapfile -t files < <(list_shell_scripts | grep -vxFf "$exempt")
	shellcheck "${files[@]}" || status=1
	mapfile -t files < <(grep -v '^#' "$exempt")
	shellcheck --severity=error "${files[@]}" && return "$status"
}

lint_workflows() {
	local version=1.7.12
	local bin=$tools/actionlint-$version/bin
	install_shellcheck || return # actionlint runs it on each step
	if ! conda_install "actionlint-$version" actionlint "actionlint=$version"; then
		GOBIN=$bin go install "github.com/rhysd/actionlint/cmd/actionlint@v$version" || return
	fi
	"$bin/actionlint" .github/workflows/*.yml
}

lint_helm() {
	local version=4.2.0
	local bin=$tools/helm-$version/bin
	if ! conda_install "helm-$version" helm "kubernetes-helm=$version"; then
		GOBIN=$bin go install "helm.sh/helm/v4/cmd/helm@v$version" || return
	fi
	PATH=$bin:$PATH tests/system/kubernetes/lint_chart.sh
}

if [ "${1:-}" = --list ]; then
	echo "${languages[*]}"
	exit
fi
[ $# -gt 0 ] || set -- "${languages[@]}"
exit_code=0
for language; do
	if [[ " ${languages[*]} " != *" $language "* ]]; then
		echo "no linter for $language; there are: ${languages[*]}" >&2
		exit 2
	fi
	"lint_$language"
	case $? in
	0) ;;
	77) [ "$exit_code" = 1 ] || exit_code=77 ;;
	*) exit_code=1 ;;
	esac
done
exit "$exit_code"
