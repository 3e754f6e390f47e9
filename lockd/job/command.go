package job

import (
	"crypto/sha256"
	"encoding/hex"
	"strings"
)

// checksumSize is the length of a command's checksum in bytes. Anybody who can read a job's file can
// read the checksum, so it must be too short to confirm a guess at a password among the arguments.
const checksumSize = 2

// Checksum returns the value of [Record.Command] for a command line.
func Checksum(argv []string) string {
	sum := sha256.Sum256([]byte(strings.Join(argv, "\x00")))
	return hex.EncodeToString(sum[:checksumSize])
}

// HasOtherCommand reports whether the run was started on the given host, but by a command with
// another checksum. Different hosts may use different commands for one job.
func (r Record) HasOtherCommand(host, checksum string) bool {
	return r.Host == host && r.Command != "" && r.Command != checksum
}
