"""The checks of channel_test.go: channel.py NAME MOUNT TEMP."""

import ctypes
import errno
import itertools
import os
import secrets
import signal
import subprocess
import sys
import threading

name, mount, temp = sys.argv[1:]
keys = f"{mount}/keys"
USER, GROUP, OTHER_GROUP = 7001, 7002, 7003


class Channel:
    def __init__(self, directory=keys):
        self.id = 1 + secrets.randbits(62)
        self.feed = os.open(f"{directory}/.lock@events,feed={self.id}", os.O_RDONLY)
        self.requests = None
        self.unread = []
        self.numbers = itertools.count(1)

    def path(self, directory, number):
        return f"{directory}/.lock@nl,feed={self.id},dir={number}"

    def attach(self, directory=keys, flags=os.O_WRONLY):
        number = next(self.numbers)
        fd = os.open(f"{self.path(directory, number)}/requests", flags)
        if self.requests is None and flags:
            self.requests = fd
        elif self.requests is not None:  # one of them has to stay open
            os.close(fd)
        return number

    def send(self, text):
        assert os.write(self.requests, text.encode()) == len(text)

    def expect(self, *starts):
        """Return the fields of the first line that starts in one of these ways."""
        while True:
            for line in self.unread:
                if line.startswith(starts):
                    self.unread.remove(line)
                    return dict(word.split("=", 1) for word in line.split()[1:])
            report = os.read(self.feed, 65536)
            assert report, "the channel has ended"
            self.unread += report.decode().splitlines()[1:]

    def ask(self, line, *starts):
        self.send(f"{line}\n")
        return self.expect(*starts)

    def close(self):
        os.close(self.feed)
        os.close(self.requests)


def hold(key):
    channel = Channel()
    channel.attach()
    channel.ask(f"lock tag=99 dir=1 name={key} ex,create,keep", "granted tag=99 ")
    channel.ask("set tag=99 id=1 data=x", "done tag=99 id=1 errno=0")
    return channel


def error_of(call, *args):
    try:
        call(*args)
    except OSError as error:
        return error.errno
    return 0


def read(path):
    with open(path) as file:
        return file.read()


def try_alias(directory, key, mode):
    """Return the errors of the request, of a read and of a write."""
    try:
        fd = os.open(f"{directory}/{key}@{mode},create,wait=0,replace", os.O_RDWR)
    except OSError as error:
        return [error.errno]
    results = [0, error_of(os.read, fd, 1), error_of(os.write, fd, b"x") or error_of(os.fsync, fd)]
    error_of(os.close, fd)
    return results


def try_channel(channel, directory, key, mode):
    try:
        number = channel.attach(directory)
    except OSError as error:
        return [error.errno]
    tag = f"tag={number}"
    request = f"lock {tag} dir={number} name={key} {mode},create,wait=0"
    results = [int(channel.ask(request, f"granted {tag} ", f"failed {tag} ").get("errno", 0))]
    if results == [0]:
        for line in f"get {tag} id=1", f"set {tag} id=2 data=x":
            results.append(int(channel.ask(line, f"done {tag} ")["errno"]))
    channel.ask(f"detach dir={number}\nrelease {tag}", f"released {tag} ")
    return results


def grants_what_aliases_would():
    """The aliases are the model. For them, the kernel makes its own checks too."""
    os.setgroups([OTHER_GROUP])
    os.setegid(GROUP)
    owners = [(USER, 0), (0, GROUP), (0, OTHER_GROUP), (0, 0)]
    directory_modes = [0o770, 0o750, 0o730, 0o710, 0o760, 0o500, 0o1777, 0o2775]
    file_modes = [0o660, 0o440, 0o220, 0o604]
    os.seteuid(USER)
    channel = Channel()
    outcomes = set()
    for number, (directory_mode, owner) in enumerate(itertools.product(directory_modes, owners)):
        os.seteuid(0)
        directory = f"{keys}/{number}"
        os.mkdir(directory)
        files = [f"{directory}/{mode:o}" for mode in file_modes]
        for path, mode in [*zip(files, file_modes), (directory, directory_mode)]:
            if path != directory:
                os.close(os.open(f"{path}@nl,create", os.O_RDONLY))
            os.chown(path, *owner)
            os.chmod(path, mode)

        os.seteuid(USER)
        names = [".lock", "new", *map(os.path.basename, files)]
        for key, mode in itertools.product(names, ["cr", "cw", "pr", "ex"]):
            by_alias = try_alias(directory, key.replace("new", f"a{mode}"), mode)
            by_channel = try_channel(channel, directory, key.replace("new", f"c{mode}"), mode)
            case = (f"{directory_mode:o}", owner, key, mode)
            assert by_channel == by_alias, (case, by_channel, by_alias)
            outcomes.add(tuple(by_alias))

        os.seteuid(0)
        made = {}
        for key in {"aex", "cex"} & set(os.listdir(directory)):
            status = os.stat(f"{directory}/{key}")
            made[key] = (status.st_mode, status.st_uid, status.st_gid)
        assert made.get("aex") == made.get("cex"), made
    assert len(outcomes) == 5, outcomes

    # A process that has changed its user gets nothing on the strength of the old one.
    channel = hold("of-root")
    os.seteuid(USER)
    failure = channel.ask("lock tag=1 dir=1 name=second ex,create", "failed", "granted")
    assert failure["errno"] == str(errno.ENOENT)
    assert error_of(channel.attach) == errno.ENXIO


def ends_with_its_process():
    reader, writer = os.pipe()
    if (holder := os.fork()) == 0:
        channel = hold("a")
        if os.fork() == 0:
            refusal = error_of(os.write, channel.requests, b"release tag=99\n")
            os.write(writer, f"{os.getpid()} {refusal}".encode())
        signal.pause()
    heir, refusal = map(int, os.read(reader, 100).split())
    try:
        assert refusal == errno.EPERM
        assert error_of(os.open, f"{keys}/a@ex,wait=0", os.O_RDONLY) == errno.EAGAIN
        os.kill(holder, signal.SIGKILL)
        os.waitpid(holder, 0)
        os.close(os.open(f"{keys}/a@ex,wait=0", os.O_RDONLY))
        assert "valid=0" in read(f"{keys}/a@nl,status")
    finally:
        os.kill(heir, signal.SIGKILL)


def ends_with_its_thread():
    channel = hold("a")
    thread = threading.Thread(target=channel.send, args=["thread\n"])
    thread.start()
    os.close(os.open(f"{keys}/a@ex,nodlckwt,wait=30s", os.O_RDONLY))
    assert "valid=0" in read(f"{keys}/a@nl,status")
    assert os.read(channel.feed, 1000) == b""
    assert error_of(channel.send, "release tag=99\n") == errno.EPIPE


def stays_in_its_mounts():
    inside = f"{temp}/inside"
    os.mkdir(inside)
    subprocess.run(["mount", "--bind", "-o", "ro", keys, inside], check=True)
    channel = Channel(inside)
    assert error_of(channel.attach, inside) == errno.EROFS
    number = channel.attach(inside, os.O_RDONLY)

    def ask(line, start):
        os.close(os.open(f"{channel.path(inside, number)}/{line}", os.O_RDONLY))
        return channel.expect(start)

    ask(f"lock tag=1 dir={number} name=a ex,create", "granted tag=1 ")
    assert ask("set tag=1 id=1 data=x", "done")["errno"] == str(errno.EROFS)
    for tag, outside in enumerate(["..", r"..\057x"], 2):
        failure = ask(f"lock tag={tag} dir={number} name={outside} ex,create", "failed")
        assert failure["errno"] == str(errno.EINVAL)

    # A descriptor from a writable mount does not make the other directory writable.
    channel.attach(mount)
    assert channel.ask("set tag=1 id=2 data=x", "done")["errno"] == str(errno.EROFS)


def outlasts_a_change_of_user():
    os.chmod(keys, 0o755)
    channel = hold("k")
    alias = os.open(channel.path(keys, 1), os.O_PATH)
    os.seteuid(USER)
    channel.ask("get tag=99 id=2", "done tag=99 id=2 errno=0")
    os.close(os.open("release tag=99", os.O_RDONLY, dir_fd=alias))
    channel.expect("released tag=99 errno=0")


def raises_no_write_events():
    libc = ctypes.CDLL(None)
    watcher = libc.inotify_init1(os.O_NONBLOCK)
    os.mkdir(watched := f"{mount}/watched")
    in_modify, in_close_write = 0x2, 0x8
    assert libc.inotify_add_watch(watcher, watched.encode(), in_modify | in_close_write) > 0
    channel = Channel(watched)
    channel.attach(watched)
    channel.ask("lock tag=1 dir=1 name=.lock pr", "granted")
    channel.ask("release tag=1", "released")
    channel.close()
    assert error_of(os.read, watcher, 4096) == errno.EAGAIN


def locks_belong_to_its_process():
    channel = hold("a")
    lockfs = os.environ["BIN"]
    assert int(read(f"{keys}/a@token")) > 0
    assert "/keys/a" in read(f"{keys}/a@sequencer")
    with open(f"{keys}/a@pw,held", "w") as file:
        file.write("borrowed")
    assert channel.ask("get tag=99 id=2", "value")["data"] == "borrowed"
    assert f":{os.getpid()} " in subprocess.check_output([lockfs, "ls", keys], text=True)

    # A child that has the descriptors has no share in the lock.
    descriptors = [channel.feed, channel.requests]
    child = subprocess.run(["cat", f"{keys}/a@token"], pass_fds=descriptors, capture_output=True)
    assert child.returncode != 0, child

    subprocess.run([lockfs, "revoke", f"{keys}/a"], check=True)
    channel.expect("lost tag=99")
    assert "revoke" in channel.ask("release tag=99", "released tag=99 errno=5")["reason"]


def deadlock_is_broken():
    channel = Channel()
    channel.attach()
    for tag in 1, 2:
        channel.ask(f"lock tag={tag} dir=1 name=a pr,create,task={tag}", f"granted tag={tag} ")
    outcome = channel.ask("convert tag=1 id=1 ex\nconvert tag=2 id=1 ex", "converted")
    assert outcome["errno"] == str(errno.EDEADLK), outcome
    assert channel.ask(f"release tag={outcome['tag']}", "converted")["errno"] == "0"


def stays_busy():
    """Have creations, commits, unread answers and half a line in flight at each reload."""
    channel = hold("kept")
    open(f"{temp}/started", "w").close()
    for first in itertools.count(100, 50):
        if os.path.exists(f"{temp}/finish"):
            break
        tags = range(first, first + 50)
        channel.send("".join(f"lock tag={tag} dir=1 name={tag} ex,create,key\n" for tag in tags))
        for tag in tags:
            channel.expect(f"granted tag={tag} ")
            channel.send(f"set tag={tag} id=1 data={tag}\nget tag={tag} id=2\n")
        releases = "".join(f"set tag={tag} id=3 data=\nrelease tag={tag}\n" for tag in tags)
        channel.send(releases + "get")
        for tag in tags:
            assert channel.expect(f"value tag={tag} ")["data"] == str(tag)
            for start in ["done"] * 3 + ["released"]:
                assert channel.expect(f"{start} tag={tag} ")["errno"] == "0"
        assert channel.ask(f" tag=99 id={first}", "done tag=99 ")["errno"] == "0"
        channel.unread.clear()
    channel.ask("release tag=99", "released tag=99 errno=0")
    assert os.listdir(keys) == ["kept"], os.listdir(keys)


os.mkdir(keys)
globals()[name]()
