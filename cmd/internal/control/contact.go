package control

import (
	"time"

	"github.com/lockfs/lockfs/cmd/internal/output"
)

// DescribeLostContact returns a message that says when the daemon lost contact with a majority of
// its cluster, and which hosts are missing, or that the daemon is in quarantine. It returns "" if
// the daemon has contact or cannot be queried.
func (m Mount) DescribeLostContact() string {
	status, err := m.Status("status")
	if err != nil {
		return ""
	}
	return DescribeLostContact(status)
}

// DescribeStaleView says why the daemon's answers may be out of date, or returns "". Unlike
// DescribeLostContact, it includes a host that has contact but no lease, and may still be catching up.
func (m Mount) DescribeStaleView() string {
	status, err := m.Status("status")
	if err != nil {
		return ""
	}
	text := DescribeLostContact(status)
	if text == "" && status.Get("session") == "0" {
		return "this host has no session with its cluster"
	}
	return text
}

// DescribeLostContact is like Mount.DescribeLostContact, for status fields that are already known.
func DescribeLostContact(status Fields) string {
	if status.Get("quarantined") != "" {
		return "this host is in quarantine, because its state differs from the leader's"
	}

	since := ParseTime(status.Get("contact-lost"))
	if since.IsZero() {
		return ""
	}

	format := time.TimeOnly
	if time.Since(since) > 12*time.Hour {
		format = time.DateTime
	}
	text := "this host has had no contact with its cluster since " + since.Local().Format(format)
	if missing := status.Get("missing"); missing != "" {
		text += "; missing: " + output.Printable(missing)
	}
	return text
}
