package process

import (
	"strconv"
	"testing"
)

// TestFindHeir checks that after a file's opener exits, FindHeir returns the child that inherited
// the descriptor, rather than an unrelated process that opened the same file independently.
func TestFindHeir(t *testing.T) {
	path, file := newFile(t)
	stranger := start(t, "sh", `exec 9<>"$1"; echo ready; read x`, path)
	stranger.line()
	opener := start(t, "bash", `exec 9<>"$1"; echo $$; sleep 1000 >/dev/null & echo $!; read x`, path)
	pid, err := strconv.Atoi(opener.line())
	if err != nil {
		t.Fatal(err)
	}
	child, err := strconv.Atoi(opener.line())
	if err != nil {
		t.Fatal(err)
	}

	d := Descriptor{Opener: uint32(pid), File: file, Opened: startTime(t, uint32(child))}
	theirs := Descriptor{Opener: stranger.pid(), File: file}
	opener.send("end\n")
	if err := opener.cmd.Wait(); err != nil {
		t.Fatal(err)
	}

	if heir := FindHeir(d, []Descriptor{theirs}); heir != uint32(child) {
		t.Errorf("the heir is %d, want %d", heir, child)
	}
	if heir := FindHeir(Descriptor{Opener: uint32(pid), File: File{Dev: file.Dev, Ino: 1 << 62}}, nil); heir != 0 {
		t.Errorf("%d is the heir of another file", heir)
	}
}
