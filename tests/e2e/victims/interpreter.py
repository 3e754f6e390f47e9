"""Makes the system calls that the test sends over a socket, and answers each with one line.

program_test.go describes the calls. The first process only starts the others.

Usage: interpreter.py SOCKET, or after an exec: interpreter.py SOCKET PREFIX NAME TEMPER
"""

import errno
import fcntl
import os
import select
import signal
import socket
import struct
import sys
import threading
import time

CONTROL = 100  # the descriptor of the socket, above all that a program uses
F_OFD_SETLKW = 38

FLOCK_OPERATIONS = {"ex": fcntl.LOCK_EX, "sh": fcntl.LOCK_SH, "un": fcntl.LOCK_UN}
RANGE_TYPES = {"ex": fcntl.F_WRLCK, "sh": fcntl.F_RDLCK, "un": fcntl.F_UNLCK}
RANGES = {"0": (0, 1), "1": (1, 1), "all": (0, 0)}  # start and length


def parse_flags(module, prefix, names):
    return sum(getattr(module, prefix + name.upper()) for name in names.split(","))


def is_running(pid):
    """A killed process may still be closing its files, but has given up its memory."""
    try:
        with open(f"/proc/{pid}/status") as status:
            return "VmSize" in status.read()
    except (FileNotFoundError, ProcessLookupError):
        return False


class Interpreter:
    def __init__(self, address, prefix="", name="launcher", temper=""):
        self.address = address
        self.prefix = prefix  # of the program's paths; {view} stands for the view
        self.got_sigterm = False
        self.assume_identity(name, temper)

    def assume_identity(self, name, temper):
        self.name = name
        self.temper = temper
        with open("/proc/self/comm", "w") as comm:
            comm.write(name)
        signal.signal(signal.SIGCHLD, signal.SIG_IGN)
        signal.signal(signal.SIGTERM, self.note_sigterm if temper else signal.SIG_DFL)

    def note_sigterm(self, *_):
        self.got_sigterm = True

    def connect(self):
        with socket.socket(socket.AF_UNIX) as control:
            control.connect(self.address)
            os.dup2(control.fileno(), CONTROL)
        return str(os.getpid())

    def serve(self, greeting):
        os.write(CONTROL, greeting.encode() + b"\n")
        while line := os.read(CONTROL, 4096):  # the test sends one call at a time
            words = line.decode().split()
            answer = self.call_in_thread(words[:-1]) if words[-1] == "thread" else self.call(*words)
            os.write(CONTROL, answer.encode() + b"\n")

    def call(self, name, *args):
        try:
            return getattr(self, "do_" + name)(*args) or "ok"
        except Exception as error:
            return repr(error)

    def call_in_thread(self, words):
        """Makes the call in a new thread, and returns when the kernel has removed that thread."""
        answers = []
        thread = threading.Thread(target=lambda: answers.append(self.call(*words)))
        thread.start()
        thread.join()
        while len(os.listdir("/proc/self/task")) > 1:
            time.sleep(0.001)
        return answers[0]

    def do_start(self, address, prefix, name, temper=""):
        if os.fork() != 0:
            return None
        # With scheduler autogroups, hundreds of sessions would starve the daemons of CPU time.
        os.setpgid(0, 0)
        self.address = address
        self.prefix = prefix
        self.assume_identity(name, temper)
        return self.connect()

    def do_fork(self, name, temper=""):
        if os.fork() != 0:
            return None
        self.assume_identity(name, temper)
        return self.connect()

    def do_exec(self):
        state = [self.address, self.prefix, self.name, self.temper]
        os.execv(sys.executable, [sys.executable, "-SIB", __file__, *state])

    def do_exit(self):
        os._exit(0)

    def do_die(self):
        os.kill(os.getpid(), signal.SIGKILL)

    def do_setsid(self):
        os.setsid()

    def do_open(self, number, name, flags):
        """Opens the file under the given number, without copying or closing its descriptor."""
        view, _, name = name.rpartition("/")
        path = self.prefix.format(view=view or "lock") + name
        fillers = []
        while (filler := os.dup(0)) < int(number):
            fillers.append(filler)
        os.close(filler)
        if filler != int(number):
            os.close(int(number))  # /dev/null, as standard output
        try:
            descriptor = os.open(path, parse_flags(os, "O_", flags), 0o644)
        finally:
            for filler in fillers:
                os.close(filler)
        assert descriptor == int(number)
        os.set_inheritable(descriptor, "cloexec" not in flags)

    def do_dup(self, source, target, cloexec=""):
        os.dup2(int(source), int(target), inheritable=not cloexec)

    def do_close(self, number):
        try:
            os.close(int(number))
        except OSError as error:
            if error.errno != errno.EIO:  # a kill has discarded the output
                raise

    def do_write(self, number):
        os.write(int(number), b"x")

    def do_flock(self, number, operation):
        fcntl.flock(int(number), FLOCK_OPERATIONS[operation])

    def do_lockf(self, number, operation, extent, command=fcntl.F_SETLKW):
        lock = struct.pack("hhqqi4x", RANGE_TYPES[operation], os.SEEK_SET, *RANGES[extent], 0)
        fcntl.fcntl(int(number), command, lock)

    def do_ofd(self, number, operation, extent):
        self.do_lockf(number, operation, extent, F_OFD_SETLKW)

    def do_poll(self, number, events):
        poller = select.poll()
        poller.register(int(number), parse_flags(select, "POLL", events))
        poller.poll(0)

    def do_epoll(self, number, events):
        with select.epoll() as poller:
            poller.register(int(number), parse_flags(select, "EPOLL", events))
            poller.poll(0)

    def do_select(self, number, sets):
        lists = [[int(number)] if name in sets else [] for name in ("read", "write", "except")]
        select.select(*lists, 0)

    def do_ping(self):
        return "got SIGTERM" if self.got_sigterm else None

    def do_await_entry(self, directory):
        while not (os.path.isdir(directory) and os.listdir(directory)):
            time.sleep(0.005)

    def do_succeed(self, path, *pids):
        """Takes every lock on a file in the posix view, and lists the processes that still run."""
        with open(path, "a") as file:
            fcntl.flock(file, fcntl.LOCK_EX)
            fcntl.lockf(file, fcntl.LOCK_EX)
            return " ".join(filter(is_running, pids))


if __name__ == "__main__":
    interpreter = Interpreter(*sys.argv[1:])
    is_after_exec = len(sys.argv) > 2
    interpreter.serve("ok" if is_after_exec else interpreter.connect())
