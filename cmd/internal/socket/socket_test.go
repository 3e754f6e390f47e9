package socket

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

type message struct {
	Text string
	Data []byte
}

// TestConn checks that a Conn carries values and open files in both directions, even if the
// directory's path is too long for a socket address.
func TestConn(t *testing.T) {
	dir := filepath.Join(t.TempDir(), strings.Repeat("long", 50))
	if err := os.Mkdir(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	if _, err := Dial(dir); !errors.Is(err, ErrNoDaemon) {
		t.Fatalf("Dial without a daemon = %v, want ErrNoDaemon", err)
	}

	l, err := Listen(dir)
	if err != nil {
		t.Fatal(err)
	}
	served := make(chan error, 1)
	go func() {
		served <- func() error {
			c, err := l.Accept()
			if err != nil {
				return err
			}
			defer c.Close()
			var m message
			if err := c.Receive(&m); err != nil {
				return err
			}
			files := c.TakeFiles()
			if len(files) != 2 {
				return errors.New("did not receive exactly two descriptors")
			}
			text := make([]byte, 5)
			_, err = unix.Pread(files[1], text, 0)
			if err := errors.Join(err, unix.Close(files[0]), unix.Close(files[1])); err != nil {
				return err
			}
			return c.Send(message{Text: string(text) + m.Text, Data: make([]byte, 1<<20)})
		}()
	}()

	path := filepath.Join(t.TempDir(), "f")
	if err := os.WriteFile(path, []byte("hello"), 0o600); err != nil {
		t.Fatal(err)
	}
	f, err := os.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	c, err := Dial(dir)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if c.PeerPID() != os.Getpid() {
		t.Errorf("PeerPID = %d, want %d", c.PeerPID(), os.Getpid())
	}
	if err := c.Send(message{Text: " there"}, int(f.Fd()), int(f.Fd())); err != nil {
		t.Fatal(err)
	}

	var m message
	if err := c.Receive(&m); err != nil || m.Text != "hello there" || len(m.Data) != 1<<20 {
		t.Fatalf("received %q with %d bytes, %v; want \"hello there\" with 1 MiB", m.Text, len(m.Data), err)
	}
	if err := <-served; err != nil {
		t.Fatal(err)
	}
	if err := c.Receive(&m); err == nil {
		t.Error("received from a closed connection")
	}

	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
	if l, err = Listen(dir); err != nil { // replaces the old socket file
		t.Fatal(err)
	}
	l.Close()
}
