package mount

import (
	"strings"
	"testing"

	"github.com/lockfs/lockfs/tests/support/harness"
)

// TestOrdinaryPrograms checks that cp, tar, sed, find, dd and other common programs work on a mount
// as they do in any other directory.
func TestOrdinaryPrograms(t *testing.T) {
	t.Parallel()
	for _, view := range []string{"lock", "posix"} {
		t.Run(view, func(t *testing.T) {
			d := harness.Start(t, view)
			s := d.Shell(t)
			s.MustRun("V=${M:-$P}; cd $V")
			s.MustRun("mkdir -p src/sub; echo one > src/a; head -c 100000 /dev/urandom > src/sub/b; chmod 750 src/sub; touch -d 2001-02-03 src/a")
			s.MustRun("cp -a src copy && diff -r src copy && test $(stat -c %Y copy/a) = $(date -d 2001-02-03 +%s) && test $(stat -c %a copy/sub) = 750")
			s.MustRun("tar cf $T/x.tar src && mkdir untar && tar xf $T/x.tar -C untar && diff -r src untar/src")
			s.MustRun("{ echo 1; touch -c -d 2001-02-03 late; echo 2; } > late && test $(stat -c %Y late) -gt $(date -d 2001-02-03 +%s) && rm late")
			s.MustRun("setfattr -n user.x -v y src/a && mv src/a $T/a && mv $T/a src/a 2>&1 | cmp - /dev/null && getfattr --only-values -n user.x src/a | grep -qx y")
			s.MustRun("sed -i s/one/two/ src/a && test $(cat src/a) = two")
			s.MustRun("test $(find . -type f | wc -l) = 6 && test -z \"$(find . -name .lock)\" && test $(du -s --apparent-size -B1 src/sub/b | cut -f1) = 100000")
			s.MustRun("printf '#!/bin/sh\\necho ran' > prog; chmod +x prog; test $(./prog) = ran")
			s.MustRun("df . > /dev/null; test $(stat -f -c %l .) = 255")
			s.MustRun("echo x | tee t1 > t2; cmp t1 t2 && mv t1 t2")
			s.MustRun("dd if=src/sub/b of=dd bs=1000 oflag=append conv=notrunc 2>/dev/null; cmp dd src/sub/b")
			s.MustRun("mkdir deep; cd deep; for i in $(seq 70); do mkdir x 2>$T/err && cd x || break; done; pwd | grep -o x | wc -l; cd $V; rm -r deep")
			s.MustExit(1, "touch $(printf 'n%.0s' {1..256})")
			s.MustRun("touch $(printf 'n%.0s' {1..255}); rm n*")
			s.MustRun("cd /; rm -r $V/*; test -z \"$(ls -A $V)\"")
		})
	}
}

// TestTimesOutOfRange sets timestamps that lockfs cannot store. They are clamped to the supported
// range, as on other file systems.
func TestTimesOutOfRange(t *testing.T) {
	t.Parallel()
	d := harness.Start(t, "posix")
	s := d.Shell(t)
	for set, want := range map[string]string{"1960-05-05": "1960", "2200-01-01": "2200", "2300-01-01": "2262", "1600-01-01": "1677"} {
		if got := s.MustRun("touch -d '" + set + " UTC' $P/f; date -u -r $P/f +%Y"); strings.TrimSpace(got) != want {
			t.Errorf("year after setting the mtime to %s = %q, want %s", set, got, want)
		}
	}
}

// TestExclusiveCreation creates the same names concurrently from several processes in two views.
// With O_EXCL exactly one succeeds; without it, all do.
func TestExclusiveCreation(t *testing.T) {
	t.Parallel()
	d := harness.Start(t, "lock", "posix")
	r := d.RunScript(t, `set -C
for i in $(seq 50); do
	for p in 1 2 3 4; do
		V=$M; test $p -le 2 || V=$P
		(echo $p > $V/new$i) 2>/dev/null && echo won >> $T/won &
	done
	wait
done
test $(wc -l < $T/won) = 50 || { wc -l < $T/won; exit 1; }
set +C
for i in $(seq 50); do
	for p in 1 2 3 4; do
		V=$M; test $p -le 2 || V=$P
		(exec 9<>$V/any$i) || echo failed &
	done
	wait
done
`, 0)
	if r.Code != 0 || r.Out != "" {
		t.Errorf("the script exited with %d and printed %q, want 0 and no output", r.Code, r.Out)
	}
}
