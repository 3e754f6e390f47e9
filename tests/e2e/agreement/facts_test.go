package agreement

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

const (
	separator     = "; " // between the items of a list in a fact
	timeoutPrefix = "timeout: "
)

// reportedFacts is what a driver sees. An ID is ACTOR.DEPTH.NAME, where DEPTH counts the outer blocks.
//
//	actor N       waits, ok, failed, busy, canceled, deadlock, lost, refused, or timeout: MESSAGE
//	lock ID       MODE #TOKEN value=VALUE valid=BOOL, or lost
//	wanted ID     BOOL
//	number ID     the number of a slot
//	status KEY    waiters=N locked=BOOL, and MODE HOST:PID #TOKEN for each holder
//	status slot   waiters=N, and HOST:PID for each holder of a slot
//	waiters NAME  N, only from a stand-in that has no status for that key or for the directory
//	value KEY     the value, as read without a lock
//	watch KEY N   all yields to actor N so far: value=VALUE, or unknown
//	observe KEY N the same: HOST:PID #TOKEN value=VALUE, or nobody
//	watchAll directory N, observeAll directory N
//	              the same for each key in order: {KEY STATE, KEY STATE}, or unknown
type reportedFacts map[string]string

// expectedFacts has the texts that are right for each fact.
type expectedFacts map[string][]string

func (e expectedFacts) add(name string, texts ...string) { e[name] = texts }

var (
	processPattern   = regexp.MustCompile(`[\w.-]+:\d+`)
	obstaclePattern  = regexp.MustCompile(`(the directory )?(?:\S*/)?(\S*) (is held in \w+ by [\w-]+)/\S+$`)
	remainderPattern = regexp.MustCompile(`(and \d+ more|other requests are waiting for it)$`)
	tokenPattern     = regexp.MustCompile(`#\w+`)
)

// normalize removes what the model cannot know: PIDs, paths, and the order of holders.
func (r reportedFacts) normalize(processNames map[string]string) {
	for name, reported := range r {
		text := reported
		if strings.Contains(text, ":") {
			text = processPattern.ReplaceAllStringFunc(text, func(address string) string {
				if processName, isKnown := processNames[address]; isKnown {
					return processName
				}
				return address
			})
		}
		switch parts := strings.Split(text, separator); {
		case strings.HasPrefix(name, "status "):
			text = joinSorted(parts)
		case strings.HasPrefix(name, "observe "):
			text = summarizeYields(parts)
		case strings.HasPrefix(text, timeoutPrefix):
			text = normalizeTimeout(parts)
		}
		r[name] = text
	}
}

// normalizeTimeout keeps only the explanation. Each language starts the message in its own way.
func normalizeTimeout(parts []string) string {
	var reasons []string
	for i, part := range parts {
		switch obstacle := obstaclePattern.FindStringSubmatch(part); {
		case obstacle != nil && obstacle[1] != "":
			reasons = append(reasons, obstacle[1]+obstacle[3])
		case obstacle != nil:
			reasons = append(reasons, obstacle[2]+" "+obstacle[3])
		case remainderPattern.MatchString(part):
			reasons = append(reasons, remainderPattern.FindString(part))
		case i > 0:
			reasons = append(reasons, part)
		}
	}
	return describeTimeout(reasons)
}

func describeTimeout(reasons []string) string { return timeoutPrefix + joinSorted(reasons) }

// describeMap describes a yield of watchAll or observeAll.
func describeMap[T any](states map[string]T, describe func(T) string) string {
	if states == nil {
		return "unknown"
	}
	var entries []string
	for _, key := range slices.Sorted(maps.Keys(states)) {
		entries = append(entries, key+" "+describe(states[key]))
	}
	return "{" + strings.Join(entries, ", ") + "}"
}

func joinSorted(parts []string) string {
	return strings.Join(slices.Sorted(slices.Values(parts)), separator)
}

// compare describes each fact that is wrong, missing or unexpected.
func (e expectedFacts) compare(reported reportedFacts, tokens knownTokens) (differences []string) {
	for _, name := range slices.Sorted(maps.Keys(e)) {
		got, isReported := reported[name]
		if !isReported {
			got = "(missing)"
		}
		if !slices.ContainsFunc(e[name], func(want string) bool { return tokens.match(want, got) }) {
			differences = append(differences, fmt.Sprintf("%s = %q, want %q", name, got, strings.Join(e[name], " or ")))
		}
	}
	for name, got := range reported {
		if e[name] == nil {
			differences = append(differences, fmt.Sprintf("%s = %q, want no such fact", name, got))
		}
	}
	return differences
}

// knownTokens has the token behind each placeholder that has appeared so far. #a_002 stands for the
// token of the second writer of a. It must always be the same number, and higher than #a_001.
type knownTokens map[string]uint64

// match reports whether a text fits one with placeholders, and learns the new tokens.
func (k knownTokens) match(want, got string) bool {
	if want == got {
		return true
	}
	if tokenPattern.ReplaceAllString(want, "#") != tokenPattern.ReplaceAllString(got, "#") {
		return false
	}
	numbers := tokenPattern.FindAllString(got, -1)
	for i, placeholder := range tokenPattern.FindAllString(want, -1) {
		token, err := strconv.ParseUint(numbers[i][1:], 10, 64)
		if err != nil || !k.learn(placeholder, token) {
			return false
		}
	}
	return true
}

func (k knownTokens) learn(placeholder string, token uint64) bool {
	if placeholder == "#0" || token == 0 {
		return placeholder == "#0" && token == 0
	}
	if known, isKnown := k[placeholder]; isKnown {
		return token == known
	}
	file, _, _ := strings.Cut(placeholder, "_")
	for earlier, known := range k {
		if strings.HasPrefix(earlier, file+"_") && known >= token {
			return false
		}
	}
	k[placeholder] = token
	return true
}
