package ioc

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

// The command numbers, flags and field offsets in lockfs.h, as the C compiler sees them, must match
// this package.
func TestHeader(t *testing.T) {
	cc, err := exec.LookPath("cc")
	if err != nil {
		t.Skip("no C compiler")
	}
	dir := t.TempDir()
	source := filepath.Join(dir, "print.c")
	program := `#include <stdio.h>
#include <stddef.h>
#include "lockfs.h"
int main(void) {
	printf("%u %u %u %u %u %u %u %u %u %u %u %u\n", (unsigned)LOCKFS_IOC_REQUEST, (unsigned)LOCKFS_IOC_CONVERT, (unsigned)LOCKFS_IOC_TOKEN,
		(unsigned)LOCKFS_IOC_SEQUENCER, (unsigned)LOCKFS_IOC_NOTICE, (unsigned)LOCKFS_IOC_VALUE_GET,
		(unsigned)LOCKFS_IOC_VALUE_SET, (unsigned)LOCKFS_IOC_INFO, (unsigned)LOCKFS_IOC_CHECK, (unsigned)LOCKFS_IOC_ALONE, (unsigned)LOCKFS_IOC_CANCEL,
		(unsigned)LOCKFS_IOC_INVALID);
	printf("%zu %zu %zu %zu %zu %zu\n", offsetof(struct lockfs_value, data), offsetof(struct lockfs_notice, line),
		offsetof(struct lockfs_info, path), offsetof(struct lockfs_check, text),
		offsetof(struct lockfs_info, valid), offsetof(struct lockfs_request, valid));
	printf("%d %d %d %d %d %d\n", LOCKFS_ASYNC, LOCKFS_OVERFLOW, LOCKFS_FAILED, LOCKFS_LOST_LOCK, LOCKFS_VIEW_DLMFS, LOCKFS_EX);
	printf("%u %u %d %d %zu %zu %d %d\n", (unsigned)LOCKFS_IOC_END_PERSISTENCE, (unsigned)LOCKFS_IOC_UPDATE, LOCKFS_PERSISTENT, LOCKFS_ADOPT,
		sizeof(struct lockfs_update), sizeof(struct lockfs_update_file), LOCKFS_SETS_VALUE, LOCKFS_CHECKS_GENERATION);
	printf("%u %zu %d\n", (unsigned)LOCKFS_IOC_LEASE, offsetof(struct lockfs_lease, state), LOCKFS_THIS_HOST);
	printf("%zu %d %d\n", offsetof(struct lockfs_lease, flags), LOCKFS_LEASE_ASK_DRAIN, LOCKFS_LEASE_DRAINING);
	printf("%u %zu\n", (unsigned)LOCKFS_IOC_RELEASE, offsetof(struct lockfs_request, task));
	printf("%d %d\n", LOCKFS_IVCLOSE, LOCKFS_NODLCKTIME);
	printf("%u %zu\n", (unsigned)LOCKFS_IOC_ENTRIES, offsetof(struct lockfs_entries, text));
	printf("%u %zu %d %d\n", (unsigned)LOCKFS_IOC_TERMS, offsetof(struct lockfs_terms, note), LOCKFS_RECLAIM_LOCAL_HOLD, LOCKFS_KEY_REVOKED);
	return 0;
}
`
	if err := os.WriteFile(source, []byte(program), 0o644); err != nil {
		t.Fatal(err)
	}
	binary := filepath.Join(dir, "print")
	if out, err := exec.Command(cc, "-Wall", "-Werror", "-I.", "-o", binary, source).CombinedOutput(); err != nil {
		t.Fatalf("compiling against lockfs.h: %v\n%s", err, out)
	}
	out, err := exec.Command(binary).Output()
	if err != nil {
		t.Fatal(err)
	}
	want := fmt.Sprintln(CmdRequest, CmdConvert, CmdToken, CmdSequencer, CmdNotice, CmdValueGet, CmdValueSet, CmdInfo, CmdCheck, CmdAlone, CmdCancel, CmdInvalid) +
		fmt.Sprintln(valueHead, noticeHead, infoHead, checkHead, 52, 40) +
		fmt.Sprintln(uint32(Async), uint32(Overflow), uint32(Failed), uint32(LostLock), uint32(ViewDlmfs), MaxMode) +
		fmt.Sprintln(CmdEndPersistence, CmdUpdate, uint32(Persistent), uint32(Adopt), updateHead, fileUpdateHead, setsValue, checksGeneration) +
		fmt.Sprintln(CmdLease, 32, uint32(ThisHost)) +
		fmt.Sprintln(36, leaseAskDrain, leaseDraining) +
		fmt.Sprintln(CmdRelease, 44) +
		fmt.Sprintln(uint32(IvClose), uint32(NoDlckTime)) +
		fmt.Sprintln(CmdEntries, entriesHead) +
		fmt.Sprintln(CmdTerms, termsHead, ReclaimLocalHold, KeyRevoked)
	if string(out) != want {
		t.Errorf("C says\n%swant\n%s", out, want)
	}
}
