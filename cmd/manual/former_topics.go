package manual

// movedTo maps a topic of an earlier release to the pages that have taken over its sections. That
// release's messages and alert rules still name them. If the topic is gone, the first page stands in
// for it.
var movedTo = map[string][]string{
	"applications": {"comparison"},
	"backup":       {"recovery"},
	"blocking":     {"notifications"},
	"cluster":      {"membership", "security"},
	"concepts":     {"fencing", "comparison"},
	"coordination": {"leaders", "tenants", "semaphores", "discovery", "applications"},
	"cron":         {"scripts"},
	"details":      {"reference", "locks", "values", "notifications", "running", "scripts", "containers"},
	"faq":          {"troubleshooting"},
	"install":      {"systemd", "containers"},
	"locks":        {"holds"},
	"packages":     {"applications", "tenants", "values", "discovery", "reference"},
	"reference":    {"comparison"},
	"running":      {"semaphores"},
	"security":     {"settings"},
	"speed":        {"comparison"},
	"values":       {"notifications"},
}

// Redirect returns the topic and the section, if any, that have replaced those of an earlier
// release. It returns any other pair unchanged.
func Redirect(topic, section string) (newTopic, newSection string) {
	word := normalizeWord(topic)
	switch word {
	case "contributing", "design", "test", "tests":
		return "reference", "source-and-contributing" // it leads to the documents next to the code
	}

	// A page that still exists comes first.
	pages := readPages(append([]string{word}, movedTo[word]...)...)
	if len(pages) == 0 {
		return topic, section
	}
	for _, page := range pages {
		if _, ok := page.FindSection(section); ok {
			return page.Topic, section
		}
	}
	return pages[0].Topic, section
}
