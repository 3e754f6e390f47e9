package gossip

import (
	"bytes"
	"context"
	"log/slog"
	"regexp"
	"time"
)

// logWriter forwards the log output of serf and memberlist to the Gossip's logger. Their errors are
// logged at info level, at most once a minute for each kind. Most other messages are logged at
// debug level.
type logWriter struct{ g *Gossip }

// libraryLevels maps the level prefixes in the libraries' log lines to slog levels.
var libraryLevels = []struct {
	prefix string
	level  slog.Level
}{{"[ERR] ", slog.LevelInfo}, {"[WARN] ", slog.LevelDebug}, {"[INFO] ", slog.LevelDebug}, {"[DEBUG] ", slog.LevelDebug}}

// keyMismatch matches what memberlist logs if two hosts have different keys, or only one has a key.
var keyMismatch = regexp.MustCompile(`(?:could decrypt the message|encryption is not configured|remote state is not encrypted) from=(\S+)`)

func (w logWriter) Write(b []byte) (int, error) {
	if from := keyMismatch.FindSubmatch(b); from != nil {
		w.g.lastOtherKey.Store(&otherKeyMessage{string(from[1]), time.Now()})
		w.g.ratelog.Warn("key", "received gossip with a different key or none; give all hosts the same --secret-file, or the same --gossip-key-file", "from", string(from[1]))
		return len(b), nil
	}
	for _, l := range libraryLevels {
		text, ok := bytes.CutPrefix(bytes.TrimSpace(b), []byte(l.prefix))
		if !ok || !w.g.log.Enabled(context.Background(), l.level) {
			continue
		}
		kind, _, _ := bytes.Cut(text[min(len(text), len("memberlist: ")):], []byte(":"))
		if unlogged, due := w.g.ratelog.IsDue(string(kind)); due || l.level == slog.LevelDebug {
			w.g.log.Log(context.Background(), l.level, "gossip: "+string(text), "unlogged", unlogged)
		}
	}
	return len(b), nil
}
