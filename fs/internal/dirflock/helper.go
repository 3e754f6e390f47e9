package dirflock

import (
	"encoding/gob"
	"errors"
	"io"
	"log/slog"
	"os"
	"syscall"

	"github.com/lockfs/lockfs/lockd/reexec"
)

// helperName is the argv[0] that makes the daemon's executable act as the helper. It does not
// contain "lockfs", so that `pkill -KILL lockfs` spares the helper.
const helperName = "flock-blocker"

// The daemon and the helper are the same executable, so their messages can change freely. The first
// message is a setup, and the others are requests.
type (
	setup struct {
		MountPoint string
		Dev        uint64
		LogsJSON   bool
	}
	request struct {
		Ino  uint64
		Path string // "" unlocks the directory, and gets no reply
	}
	reply struct {
		Err      string
		HasMoved bool // Err is errMoved
	}
)

var errHelperExited = errors.New(helperName + " has exited")

// helper is the daemon's connection to the helper process. It is not safe for concurrent use.
type helper struct {
	pid      uint32
	input    io.Closer
	requests *gob.Encoder
	replies  *gob.Decoder
	exited   chan struct{}
}

func startHelper(o Options) (*helper, error) {
	stdin, input, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	defer stdin.Close()
	output, stdout, err := os.Pipe()
	if err != nil {
		_ = input.Close()
		return nil, err
	}
	defer stdout.Close()

	process, err := reexec.Start([]string{helperName, o.MountPoint}, &os.ProcAttr{
		Dir:   "/",
		Env:   []string{},
		Files: []*os.File{stdin, stdout, os.Stderr},
		Sys:   &syscall.SysProcAttr{Setsid: true}, // so that closing the terminal does not kill it
	})
	if err != nil {
		_ = input.Close()
		_ = output.Close()
		return nil, err
	}

	h := &helper{
		pid:      uint32(process.Pid),
		input:    input,
		requests: gob.NewEncoder(input),
		replies:  gob.NewDecoder(output),
		exited:   make(chan struct{}),
	}
	go func() {
		_, _ = process.Wait()
		_ = output.Close()
		close(h.exited)
	}()
	_, logsJSON := o.Logger.Handler().(*slog.JSONHandler)
	_ = h.requests.Encode(setup{MountPoint: o.MountPoint, Dev: o.Dev, LogsJSON: logsJSON}) // lock reports a failure
	return h, nil
}

// lock takes the shared lock on the directory with the given inode number and path in the tree.
func (h *helper) lock(ino uint64, path string) error {
	var r reply
	if h.requests.Encode(request{Ino: ino, Path: path}) != nil || h.replies.Decode(&r) != nil {
		return errHelperExited
	}
	if r.HasMoved {
		return errMoved
	}
	if r.Err != "" {
		return errors.New(r.Err)
	}
	return nil
}

func (h *helper) unlock(ino uint64) {
	_ = h.requests.Encode(request{Ino: ino}) // a helper that has exited holds no locks
}

// stop tells the helper to exit, and waits until it has.
func (h *helper) stop() {
	_ = h.input.Close()
	<-h.exited
}
