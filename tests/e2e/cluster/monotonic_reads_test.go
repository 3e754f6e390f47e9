package cluster

import (
	"errors"
	"fmt"
	"io"
	"os"
	"strconv"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/tests/support/clientproc"
	"github.com/lockfs/lockfs/tests/support/harness"
)

// TestReadIsNeverOlderThanWhatItsHostHasSeen has one host count up in two files, while a program on
// another host polls the second file. As soon as the program has seen a number, neither file may
// show an older one on that host: not on another mount, and not in what the kernel has cached.
func TestReadIsNeverOlderThanWhatItsHostHasSeen(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, harness.ClusterOptions{Hosts: 2, Views: []string{"lock", "posix"}})
	there, here := c.Hosts[0], c.Hosts[1]
	for name := range readMethods {
		t.Run(name, func(t *testing.T) {
			rounds := fmt.Sprint(harness.Rounds(60))
			clientproc.Start(t, "read-after", name, there.LockMount, here.LockMount, here.PosixMount, rounds).MustEnd("done")
		})
	}
}

// numberSize is the length of each value. It is fixed, because a mapping cannot follow the size.
const numberSize = 8

// watchedFile is a file that a program has open and mapped, without a lock.
type watchedFile struct {
	path    string
	fd      int
	mapping []byte
}

// readMethods are the ways to copy a file's value to buf.
var readMethods = map[string]func(f watchedFile, buf []byte) error{
	"open": func(f watchedFile, buf []byte) error {
		value, err := os.ReadFile(f.path)
		copy(buf, value)
		return err
	},
	"pread": func(f watchedFile, buf []byte) error {
		_, err := unix.Pread(f.fd, buf, 0)
		return err
	},
	"mmap": func(f watchedFile, buf []byte) error {
		copy(buf, f.mapping)
		return nil
	},
	"sendfile": func(f watchedFile, buf []byte) error {
		var pipe [2]int
		if err := unix.Pipe2(pipe[:], unix.O_CLOEXEC|unix.O_NONBLOCK); err != nil {
			return err
		}
		defer unix.Close(pipe[0])
		defer unix.Close(pipe[1])
		if _, err := unix.Sendfile(pipe[1], f.fd, new(int64), len(buf)); err != nil {
			return err
		}
		_, err := unix.Read(pipe[0], buf)
		return err
	},
}

// watchFile opens and maps the file that another host has just created in dir.
func watchFile(dir, name string) (watchedFile, error) {
	root, err := clientproc.Open(dir, unix.O_RDONLY)
	if err != nil {
		return watchedFile{}, err
	}
	defer unix.Close(root)
	if err := unix.Fsync(root); err != nil {
		return watchedFile{}, err
	}

	f := watchedFile{path: dir + "/" + name}
	if f.fd, err = clientproc.Open(f.path, unix.O_RDONLY); err != nil {
		return watchedFile{}, err
	}
	f.mapping, err = unix.Mmap(f.fd, 0, numberSize, unix.PROT_READ, harness.MmapReadFlag())
	return f, err
}

// readAfterProgram checks that a host's reads do not go back in time.
//
// Arguments: METHOD THERE HERE BESIDE N
//
// It writes the numbers up to N through the mount THERE, and polls for each through HERE. It then
// reads with one of readMethods through HERE and BESIDE, which are mounts of the same host.
func readAfterProgram(args []string) int {
	method, there, here, beside, rounds := args[0], args[1], args[2], args[3], int(parseNumber(args[4]))
	earlier, polled := method+"-earlier", method+"-polled"
	write := func(number int) error {
		value := fmt.Appendf(nil, "%0*d", numberSize, number)
		return errors.Join(os.WriteFile(there+"/"+earlier, value, 0o644), os.WriteFile(there+"/"+polled, value, 0o644))
	}
	if err := write(0); err != nil {
		clientproc.PrintError(err)
		return 1
	}

	var files []watchedFile
	for _, dir := range []string{here, beside} {
		for _, name := range []string{polled, earlier} {
			f, err := watchFile(dir, name)
			if err != nil {
				clientproc.PrintError(err)
				return 1
			}
			files = append(files, f)
		}
	}
	polledFD := files[0].fd

	number := 0
	return clientproc.Run(func() error {
		if number++; number > rounds {
			return io.EOF
		}
		written := make(chan error, 1)
		go func() { written <- write(number) }()
		if err := pollNumber(polledFD, number, written); err != nil {
			return err
		}

		// Start with another file each time, because one read can refresh the kernel's caches for all.
		for i := range files {
			f := files[(number+i)%len(files)]
			buf := make([]byte, numberSize)
			if err := readMethods[method](f, buf); err != nil {
				return err
			}
			if got, _ := strconv.Atoi(string(buf)); got != number {
				return fmt.Errorf("%s shows %q after its host has seen %d", f.path, buf, number)
			}
		}
		return <-written
	})
}

// pollNumber reads a file until it contains the given number, or its writer has failed. It leaves a
// successful writer's result in the channel.
func pollNumber(fd, number int, written chan error) error {
	for {
		if got, err := readNumberAt(fd); err != nil || got == number {
			return err
		}
		select {
		case err := <-written:
			if err != nil {
				return err
			}
			written <- nil
		default:
		}
	}
}
