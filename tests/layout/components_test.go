package layout

import "slices"

// A componentLayout describes a package that is made of components.
type componentLayout struct {
	dir   string
	whole string // the type that is made of them

	// components maps each one to the other types whose methods count as its own. Those with a
	// package of their own need no entry, because the compiler guards their fields.
	components map[string][]string
	// furtherState has what a component owns apart from its own fields: all fields of another type,
	// or one of them, as in "handle.notices".
	furtherState map[string][]string
	shared       []string // other types that the components use, and that must not lead to the whole

	fileOwners        []string // the types that own files although they are not components
	filesWithoutOwner []string // the files that are not about a type
}

var componentLayouts = []*componentLayout{&lockdLayout, &fsLayout}

var lockdLayout = componentLayout{
	dir:   "lockd",
	whole: "Host",
	components: map[string][]string{
		"deadlockDetector": {"cycleWaits"},
		"drain":            {},
		"lateGrants":       {"holderWatch", "queuePlace", "tryLockDelay"},
		"mounts":           {},
		"nodeChanger":      {"recallWatch"},
		"notifier":         {},
		"observers":        {},
		"ownLockFinder":    {},
		"persistentLocks":  {},
		"processLocks":     {},
		"proposer":         {},
		"rangeLocks":       {},
		"remoteNotices":    {},
		"reporter":         {},
		"session":          {},
		"threadRegistry":   {},
		"ticker":           {},
	},
	shared:            []string{"core", "hostMutex"},
	fileOwners:        []string{"Host", "Lister", "Lock", "core", "waiter"},
	filesWithoutOwner: []string{"clock.go", "doc.go", "errors.go"},
}

var fsLayout = componentLayout{
	dir:   "fs",
	whole: "FS",
	components: map[string][]string{
		"accessChecker":   {},
		"attributes":      {},
		"backgroundOpens": {"backgroundOpen"},
		"channels":        {"channel", "feedFile", "requestFile"},
		"defaultFence":    {},
		"directories":     {"dirHandle"},
		"dlmfsView":       {},
		"emptyFiles":      {},
		"ephemeralFiles":  {},
		"fileCreator":     {},
		"fileLocks":       {},
		"fileOpener":      {},
		"freshness":       {},
		"generatedFiles":  {},
		"handleParts":     {"handle"},
		"ioctls":          {},
		"kernelSizes":     {"uncommittedSize"},
		"lockFinder":      {},
		"lockInspector":   {},
		"lockNotices":     {"noticeQueue"},
		"mappings":        {},
		"nameChanger":     {},
		"nameResolver":    {},
		"nameRules":       {},
		"ownCalls":        {},
		"rangeLocks":      {},
		"rangeOwners":     {},
		"scratchFiles":    {"scratchFile"},
		"staleCalls":      {},
		"unlinkedFiles":   {},
		"unreadFiles":     {"unreadDescriptor"},
		"valueReader":     {"readState"},
		"valueUpdater":    {},
		"valueWriter":     {"lastClose", "loan", "writeState"},
		"xattrs":          {},
	},
	furtherState: map[string][]string{
		"backgroundOpens": {"backgroundOpen", "openLane"},
		"channels":        {"channel", "channelLock", "feedFile", "requestFile"},
		"directories":     {"dirHandle", "listingCopies"},
		"emptyFiles":      {"marker"},
		"ephemeralFiles":  {"handleWork.pinnedFile"},
		"fileLocks":       {"HostMounts.leaseReaders"},
		"handleParts":     {"handle.parts"},
		"kernelSizes":     {"handleWork.sizeSharing", "sizeSharing", "uncommittedSize"},
		"lockNotices":     {"handle.isClosed", "handle.notices", "handle.noticesMu", "noticeQueue"},
		"mappings":        {"handleWork.hasLostMappedWrites"},
		"nameRules":       {"HostMounts.keyNameWarnings"},
		"rangeOwners":     {"handleWork.rangeOwners"},
		"scratchFiles":    {"scratchFile"},
		"unreadFiles":     {"unreadDescriptor", "unreadFile", "unreadGroup", "unreadProcess"},
		"valueReader":     {"readState"},
		"valueWriter":     {"HostMounts.openerCloseTimes", "lastClose", "loan", "writeState"},
		"xattrs":          {"HostMounts.setUpWarnings"},
	},
	shared: []string{"core", "generatedFile", "handleWork", "memberFile"},
	fileOwners: []string{
		"FS", "HostMounts", "Mounted", "backgroundOpen", "channel", "core", "dirHandle", "feedFile", "fixedListing",
		"generatedFile", "handle", "loan", "memberFile", "noticeQueue", "requestFile", "scratchFile",
	},
	filesWithoutOwner: []string{"doc.go", "errno.go"},
}

// componentOf returns the component that a type is or belongs to, or "".
func (l *componentLayout) componentOf(typeName string) string {
	for name, parts := range l.components {
		if name == typeName || slices.Contains(parts, typeName) {
			return name
		}
	}
	return ""
}
