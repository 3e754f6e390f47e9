# Installs the programs that tests/scripts/all.sh and tests/scripts/lint.sh need. Source it at the top of the
# checkout. Programs that don't come from apt go to build/tools.
tools=$PWD/build/tools
export PATH=$tools/nodejs/bin:$PATH
mkdir -p "$tools"
# Some npm packages contain Go files. A go.mod hides them from `go list ./...`.
[ -e "$tools/go.mod" ] || echo 'module tools' >"$tools/go.mod"

# apt_install PACKAGE…: installs any of the packages that are missing, which requires root.
apt_install() {
	local missing=() p
	for p; do dpkg -s "$p" 2>/dev/null | grep -q '^Status: .* installed$' || missing+=("$p"); done
	[ ${#missing[@]} = 0 ] || { apt-get update -q && DEBIAN_FRONTEND=noninteractive apt-get install -q -y --no-install-recommends "${missing[@]}"; }
}

# conda_install DIR PROGRAM PACKAGE…: installs conda-forge's packages in build/tools/DIR, unless
# PROGRAM is there already. It fails on a machine without micromamba.
conda_install() {
	[ -x "$tools/$1/bin/$2" ] ||
		{ command -v micromamba >/dev/null && micromamba create --quiet --yes --prefix "$tools/$1" --channel conda-forge "${@:3}"; }
}

# install_node puts node and npm on the PATH: the machine's own if that is version 20 or later, else
# conda-forge's, else Debian's. Debian 12 has version 18, on which the tests and linters also run.
install_node() {
	command -v npm >/dev/null && node -e 'process.exit(parseInt(process.versions.node) >= 20 ? 0 : 1)' && return
	conda_install nodejs npm nodejs=20 || apt_install nodejs npm || return
	hash -r
}
