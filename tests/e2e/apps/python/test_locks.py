"""Tests of fs/python. tests/e2e/apps runs them with the mount point in $M.

The tests in Contract run on the mount and on FakeLocks, so that the two cannot drift apart.
"""

import ast
import asyncio
import contextlib
import errno
import gc
import graphlib
import itertools
import json
import os
import pickle
import signal
import subprocess
import sys
import tempfile
import threading
import time
import unittest
import uuid
from concurrent.futures import ThreadPoolExecutor
from importlib.util import resolve_name
from pathlib import Path
from unittest import mock

import lockfs

VECTORS = Path(__file__).parents[4] / "fs/client/testdata/keys.json"


def eventually(condition):
    while not condition():  # The Go test has the time limit.
        time.sleep(0.005)


def is_free(locks, key, **options):
    try:
        with locks.lock(key, timeout=0, **options):
            return True
    except lockfs.BusyError:
        return False


def list_descriptors(directory: object) -> list[str]:
    """Return the paths below a directory that this process has open."""
    paths = []
    for link in Path("/proc/self/fd").iterdir():
        with contextlib.suppress(FileNotFoundError):
            paths.append(os.readlink(link))
    return [path for path in paths if path.startswith(str(directory))]


def await_no_descriptors(directory: object) -> None:
    """A channel closes only if it has no lock or request left."""
    if sys.implementation.name == "pypy":
        gc.collect()  # Only this closes an abandoned iterator there.
    with mock.patch("lockfs._channel.MAX_IDLE_TIME", 0):
        eventually(lambda: not list_descriptors(directory))


class TimeLimit(Exception):
    pass


def interrupt_at(point, function):
    """Raise TimeLimit in function, at the nth call or return, where a signal handler could.

    Return the exception, or None if the function has fewer such points.
    """
    points = itertools.count()

    def profile(frame, event, argument):
        if event != "c_call" and next(points) == point:
            raise TimeLimit

    gc.disable()  # It would run unrelated finalizers.
    try:
        sys.setprofile(profile)
        function()
    except TimeLimit as error:
        return error
    finally:
        sys.setprofile(None)
        gc.enable()
    return None


def find_imported_modules(path: Path) -> set[str]:
    """Return the package's modules that a file imports, even in a function or only for typing."""
    names = []
    for node in ast.walk(ast.parse(path.read_bytes())):
        if isinstance(node, ast.Import):
            names += [alias.name for alias in node.names]
        elif isinstance(node, ast.ImportFrom):
            source = resolve_name("." * node.level + (node.module or ""), "lockfs")
            names += [f"{source}.{alias.name}" for alias in node.names]

    modules = set()
    for name in names:
        package, _, rest = name.partition(".")
        if package == "lockfs":
            module, _, _ = rest.partition(".")
            is_module = path.with_name(f"{module}.py").exists()
            modules.add(module if is_module else "__init__")
    return modules


class Imports(unittest.TestCase):
    def test_modules_do_not_import_each_other_in_a_cycle(self) -> None:
        paths = sorted(Path(lockfs.__file__).parent.glob("*.py"))
        imports = {path.stem: find_imported_modules(path) for path in paths}
        self.assertIn("_locks", imports["__init__"])
        try:
            graphlib.TopologicalSorter(imports).prepare()
        except graphlib.CycleError as error:
            self.fail("import cycle: " + " imports ".join(reversed(error.args[1])))


class Keys(unittest.TestCase):
    def test_vectors(self):
        vectors = json.loads(VECTORS.read_text())
        self.assertEqual([lockfs.key_name(v["key"]) for v in vectors], [v["name"] for v in vectors])

    def test_integer_is_its_digits(self):
        self.assertEqual(lockfs.key_name(-1234), "-1234")

    def test_uuid_is_its_string(self):
        key = uuid.uuid4()
        self.assertEqual(lockfs.key_name(key), str(key))

    def test_bad_keys_are_refused(self):
        for key in (None, True, 1.5, b"a"):
            self.assertRaises(TypeError, lockfs.key_name, key)
        for key in ("", "\ud800"):
            self.assertRaises(ValueError, lockfs.key_name, key)


class Contract:
    def setUp(self):
        self.locks = self.make_locks()

    def test_exclusive_lock_excludes_only_its_key(self):
        with self.locks.lock("a"):
            self.assertFalse(is_free(self.locks, "a"))
            self.assertFalse(is_free(self.locks, "a", shared=True))
            self.assertTrue(is_free(self.locks, "b"))
        self.assertTrue(is_free(self.locks, "a"))

    def test_shared_locks_exclude_only_writers(self):
        with self.locks.lock("a", shared=True) as lock, self.locks.lock("a", shared=True):
            self.assertFalse(is_free(self.locks, "a"))
            self.assertEqual(lock.token, 0)
            self.assertRaisesRegex(lockfs.LockError, "shared", lock.set_value, b"x")

    def test_timeout(self):
        with self.locks.lock("a"):
            with self.assertRaises(TimeoutError) as caught, self.locks.lock("a", timeout=0.05):
                pass
        self.assertIsInstance(caught.exception, lockfs.LockTimeoutError)
        eventually(lambda: is_free(self.locks, "a"))

    def test_bad_arguments_are_refused(self):
        for options in ({"timeout": -1}, {"timeout": float("nan")}, {"ttl": 0}):
            self.assertRaises(ValueError, self.locks.lock, "a", **options)
        for name in ("timeout", "ttl"):
            with self.assertRaisesRegex(TypeError, f"{name} must be .* seconds, not '5'"):
                self.locks.lock("a", **{name: "5"})
        request = self.locks.lock("a", timeout=float("inf"))
        with request:
            self.assertRaises(RuntimeError, request.__enter__)
            self.assertFalse(is_free(self.locks, "a"))

    def test_error_in_the_block_releases_the_lock(self):
        with self.assertRaises(KeyError), self.locks.lock("a"):
            raise KeyError
        self.assertTrue(is_free(self.locks, "a"))

    @unittest.skipIf(sys.implementation.name != "cpython", "needs reference counting")
    def test_exception_at_any_point_leaves_no_lock_and_a_whole_value(self):
        locks = self.make_locks(keep_values=True)

        def task():
            with locks.lock("a") as lock:
                lock.set_value(b"25")

        task()
        errors = []  # An error tracker keeps them too, and with them all their frames.
        while error := interrupt_at(len(errors), task):
            errors.append(error)
            with locks.lock("a", timeout=60) as lock:
                self.assertIn(lock.value, (b"25", b"1000000"))
                lock.set_value(b"1000000")
        self.assertGreater(len(errors), 20)

    def test_lock_without_a_with_statement_stays_held(self):
        request = self.locks.lock("a")
        with contextlib.ExitStack() as stack:
            self.assertTrue(hasattr(request, "__exit__"))
            lock = stack.enter_context(request)
            with self.assertRaises(RuntimeError), request:
                pass
            gc.collect()
            lock.set_value(b"")  # It is still held.
        self.assertTrue(is_free(self.locks, "a"))

    def test_acquire_holds_until_release(self) -> None:
        for request in (self.locks.lock("a"), self.locks.lock_all(["a", "b"])):
            self.assertRaisesRegex(RuntimeError, "not acquired", request.release)
            held = request.acquire()
            gc.collect()
            self.assertRaises(lockfs.BusyError, self.locks.lock("a", timeout=0).acquire)
            request.release()
            request.release()
            self.assertFalse(held.lost.is_set())
            self.assertTrue(is_free(self.locks, "a"))

    async def test_release_reports_a_loss(self) -> None:
        request = self.locks.lock("a")
        lock = await request.aacquire()
        self.revoke("a")
        await asyncio.to_thread(lock.lost.wait)
        with self.assertRaises(lockfs.LostError):
            await request.arelease()

    async def test_key_can_be_inspected_without_its_lock(self) -> None:
        for locks in (self.locks, self.make_locks(keep_values=True)):
            self.assertEqual((locks.locked("a:1"), locks.read_value("a:1")), (False, b""))
            with locks.lock("a:1") as lock:
                lock.set_value(b"me")
                self.assertTrue(await locks.alocked("a:1"))
                self.assertEqual(await locks.aread_value("a:1"), b"me")
            with locks.lock("a:1", shared=True):
                self.assertTrue(locks.locked("a:1"))
            self.assertEqual((locks.locked("a:1"), locks.read_value("a:1")), (False, b"me"))
            with locks.lock("a:1") as lock:
                lock.set_value(b"")

    async def test_value_is_invalid_from_a_loss_until_it_is_set(self) -> None:
        successor = self.locks.lock("a")
        with self.assertRaises(lockfs.LostError), self.locks.lock("a") as first:
            first.set_value(b"")
            granted = asyncio.create_task(successor.aacquire())
            await asyncio.to_thread(eventually, lambda: self.waiters("a") == 1)
            self.revoke("a")
        lock = await granted
        self.assertEqual((first.valid, lock.valid), (True, False))
        lock.set_value(b"")
        self.assertTrue(lock.valid)
        successor.release()

    def test_only_a_fatal_exception_marks_the_value_after_opting_out(self) -> None:
        locks = self.make_locks(keep_values=True)
        validity = []
        for error in (SystemExit(1), KeyboardInterrupt(), SystemExit(0), KeyError()):
            with self.assertRaises(type(error)), locks.lock("a", invalidate_on_error=False) as lock:
                lock.set_value(b"begun")
                raise error
            with locks.lock("a") as lock:
                validity.append(lock.valid)
        self.assertEqual(validity, [True, False, True, True])

    def test_stop_ends_a_campaign(self) -> None:
        stop = threading.Event()
        with self.locks.lock("a"), ThreadPoolExecutor(1) as pool:
            result = pool.submit(self.locks.lead, "a", self.fail, stop=stop)
            eventually(lambda: self.waiters("a") == 1)
            stop.set()
            self.assertIsNone(result.result())
            eventually(lambda: self.waiters("a") == 0)

    def test_stopped_leader_keeps_its_lock_until_it_returns(self) -> None:
        stop = threading.Event()

        def work(lock: lockfs.Lock) -> bool:
            stop.set()
            lock.lost.wait()
            return self.locks.locked("a")

        self.assertTrue(self.locks.lead("a", work, stop=stop))
        eventually(lambda: is_free(self.locks, "a"))

    def test_stop_hides_no_loss(self) -> None:
        stop = threading.Event()

        def lose_another_lock(lock: lockfs.Lock) -> None:
            stop.set()
            lock.lost.wait()
            with self.locks.lock("b"):
                self.revoke("b")

        def lose_own_lock(lock: lockfs.Lock) -> str:
            stop.set()
            lock.lost.wait()
            self.revoke("a")
            self.assertRaises(lockfs.LostError, lock.set_value, b"stale")
            return "done"

        with self.assertRaisesRegex(lockfs.LostError, "b: "):
            self.locks.lead("a", lose_another_lock, stop=stop)
        stop.clear()
        self.assertIsNone(self.locks.lead("a", lose_own_lock, stop=stop))

    def test_each_key_of_a_set_has_its_own_lock(self):
        with self.locks.lock_all(["b:1", 7, "7"]) as locks:
            self.assertEqual(len(locks), 2)
            self.assertFalse(is_free(self.locks, "b:1"))
            self.assertFalse(is_free(self.locks, 7))
            locks[7].set_value(b"seven")
            self.assertEqual((locks["7"].value, locks["b:1"].value), (b"seven", b""))
            locks[7].set_value(b"")
            self.assertGreater(locks["b:1"].token, 0)
            self.assertRaises(KeyError, lambda: locks["c"])
        self.assertTrue(is_free(self.locks, "b:1"))
        self.assertTrue(is_free(self.locks, 7))

    def test_bad_sets_are_refused(self):
        self.assertRaises(TypeError, self.locks.lock_all, "ab")
        self.assertRaises(TypeError, self.locks.lock_all, ["a", None])
        self.assertRaises(ValueError, self.locks.lock_all, [])

    def test_set_is_all_or_none(self):
        with self.locks.lock("b"):
            for timeout, error in ((0, lockfs.BusyError), (0.05, lockfs.LockTimeoutError)):
                with self.assertRaises(error), self.locks.lock_all(["a", "b"], timeout=timeout):
                    pass
                eventually(lambda: is_free(self.locks, "a"))

    def test_losing_one_key_loses_the_set(self):
        with self.assertRaisesRegex(lockfs.LostError, "b: "):
            with self.locks.lock_all(["a", "b"]) as locks:
                self.revoke("b")
                locks.lost.wait()
                was_other_key_free = is_free(self.locks, "a")
        self.assertFalse(was_other_key_free)

    async def test_set_is_taken_by_file_name_and_fails_if_an_earlier_key_is_lost(self):
        async def transfer():
            async with self.locks.lock_all(["a", "~"]):  # The file of "~" is %7E.
                self.fail("the block ran")

        async with self.locks.lock("a"):
            task = asyncio.create_task(transfer())
            await asyncio.to_thread(eventually, lambda: self.waiters("a") == 1)
            self.assertFalse(is_free(self.locks, "~"))
            self.revoke("~")
            with self.assertRaisesRegex(lockfs.LostError, "%7E: ") as caught:
                await task
        self.assertIsNone(caught.exception.__cause__)

    def test_value_outlives_its_lock(self):
        large = bytes(range(256)) * 1000
        for locks in (self.locks, self.make_locks(keep_values=True)):
            for value in (large, b"short", b""):
                with locks.lock("a") as lock:
                    lock.set_value(value)
                    self.assertEqual(lock.value, value)
                with locks.lock("a", shared=True) as lock:
                    self.assertEqual(lock.value, value)
        self.assertRaises(lockfs.LockError, lock.set_value, b"after the release")

    def test_key_without_a_value_has_no_history(self) -> None:
        for _ in range(2):
            with self.locks.lock("a") as lock:
                self.assertFalse(lock.valid)
                lock.set_value(b"1")
            with self.locks.lock("a") as lock:
                self.assertTrue(lock.valid)
                lock.set_value(b"")
            eventually(lambda: not self.has_file("a"))
        with self.make_locks(keep_values=True).lock("a") as lock:
            self.assertTrue(lock.valid)

    def test_unused_request_has_no_truth_value(self) -> None:
        with self.locks.lock_directory() as directory:
            for request in (
                self.locks.lock("a", timeout=0),
                self.locks.lock_all(["a"]),
                self.locks.lock_directory(),
                directory.lock("a"),
                lockfs.FakeSlots(1).lock(),
            ):
                self.assertRaisesRegex(TypeError, "with locks.lock.*BusyError", bool, request)
        with request:
            self.assertTrue(request)  # as in `if request: request.release()`

    def test_expired_ttl_leaves_the_value_valid_after_opting_out(self):
        locks = self.make_locks(keep_values=True)
        request = locks.lock("a", ttl=self.ttl, invalidate_on_error=False)
        with self.assertRaises(lockfs.LostError), request as lock:
            lock.lost.wait()
        with locks.lock("a") as lock:
            self.assertTrue(lock.valid)

    def test_ttl_loses_the_lock(self):
        with self.assertRaises(lockfs.LostError), self.locks.lock("a", ttl=self.ttl) as lock:
            with self.locks.lock("a") as successor:
                self.assertGreater(successor.token, lock.token)
            lock.lost.wait()
            self.assertRaises(lockfs.LostError, lock.set_value, b"stale")
            reached_end = True
        self.assertTrue(reached_end)

    def test_loss_has_the_blocks_error_as_its_cause(self):
        with self.assertRaises(lockfs.LostError) as caught, self.locks.lock("a"):
            self.revoke("a")
            raise KeyError
        self.assertIsInstance(caught.exception.__cause__, KeyError)

    def test_200_threads_wait_for_one_key(self):
        tokens = []

        def work(_):
            with self.locks.lock("a") as lock:
                seen = len(tokens)
                time.sleep(0.001)
                tokens[seen:] = [lock.token]

        with ThreadPoolExecutor(200) as pool:
            with self.locks.lock("a"):
                results = pool.map(work, range(200))
                eventually(lambda: self.waiters("a") == 200)
            list(results)
        self.assertEqual(len(tokens), 200)
        self.assertEqual(tokens, sorted(set(tokens)))

    def test_signal_cancels_a_wait(self):
        def interrupt():
            eventually(lambda: self.waiters("a") == 1)
            signal.pthread_kill(threading.main_thread().ident, signal.SIGINT)

        signal.signal(signal.SIGINT, signal.default_int_handler)
        with self.locks.lock("a"):
            threading.Thread(target=interrupt).start()
            with self.assertRaises(KeyboardInterrupt), self.locks.lock("a"):
                pass
            eventually(lambda: self.waiters("a") == 0)

    def test_leader_campaigns_again_after_a_loss(self):
        tokens = []

        def work(lock):
            tokens.append(lock.token)
            if len(tokens) == 1:
                self.revoke("a")
                lock.lost.wait()
            return len(tokens)

        self.assertEqual(self.locks.lead("a", work), 2)
        self.assertLess(*tokens)

    def test_leader_passes_on_the_loss_of_another_lock(self):
        def work(_):
            with self.locks.lock("b"):
                self.revoke("b")

        self.assertRaisesRegex(lockfs.LostError, "b: ", self.locks.lead, "a", work)

    async def test_200_tasks_wait_for_one_key(self):
        asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(1))
        tokens = []

        async def work():
            async with self.locks.lock("a") as lock:
                seen = len(tokens)
                await asyncio.to_thread(time.sleep, 0.001)
                tokens[seen:] = [lock.token]

        async with self.locks.lock("a"):
            tasks = [asyncio.create_task(work()) for _ in range(200)]
            await asyncio.to_thread(eventually, lambda: self.waiters("a") == 200)
            self.assertLess(len(os.listdir("/proc/self/task")), 120)
            async with self.locks.lock("b") as other:
                await other.aset_value(b"x")
                self.assertEqual(other.value, b"x")
                await other.aset_value(b"")
        await asyncio.gather(*tasks)
        self.assertEqual(len(tokens), 200)
        self.assertEqual(tokens, sorted(set(tokens)))

    async def hold(self, key, **options):
        async with self.locks.lock(key, **options):
            await asyncio.Event().wait()

    async def test_async_timeout_and_try_lock(self):
        async with self.locks.lock("a"):
            with self.assertRaises(lockfs.LockTimeoutError):
                await self.hold("a", timeout=0.05)
            with self.assertRaises(lockfs.BusyError):
                await self.hold("a", timeout=0)

    async def test_cancellation_withdraws_the_request(self):
        async with self.locks.lock("a"):
            task = asyncio.create_task(self.hold("a"))
            await asyncio.to_thread(eventually, lambda: self.waiters("a") == 1)
            task.cancel()
            await asyncio.to_thread(eventually, lambda: self.waiters("a") == 0)
        self.assertTrue(task.cancelled())

    async def test_cancellation_at_any_moment_leaves_no_lock(self):
        for i in range(100):
            task = asyncio.create_task(self.hold("a"))
            await asyncio.sleep(i / 20000)
            task.cancel()
            await asyncio.wait([task])
            self.assertTrue(task.cancelled())
        async with self.locks.lock("a"):
            pass

    async def test_loss_cancels_the_block_but_not_the_task(self):
        with self.assertRaises(lockfs.LostError):
            await self.hold("a", ttl=self.ttl)
        await asyncio.sleep(0)
        if sys.version_info >= (3, 11):
            self.assertEqual(asyncio.current_task().cancelling(), 0)

    async def test_async_leader_campaigns_again_after_a_loss(self):
        tokens = []

        async def work(lock):
            tokens.append(lock.token)
            if len(tokens) == 1:
                self.revoke("a")
                await asyncio.Event().wait()
            return len(tokens)

        self.assertEqual(await self.locks.alead("a", work), 2)


class Fake(Contract, unittest.IsolatedAsyncioTestCase):
    make_locks = lockfs.FakeLocks
    ttl = 0.05

    def revoke(self, key):
        self.locks.revoke(key)

    def waiters(self, key):
        return sum(not file.token for file in list(self.locks._directory.queues.get(key, [])))

    def has_file(self, key: str) -> bool:
        return key in self.locks._directory.values

    def test_needs_nothing_of_linux(self):
        program = """if True:
            import asyncio, os, select, sys
            sys.platform, sys.modules["fcntl"] = "win32", None
            del os.register_at_fork, os.pread, select.epoll, select.poll, select.POLLIN
            import lockfs
            with lockfs.FakeLocks().lock("a") as lock:
                print(lock.token)
            lockfs.Locks("/locks/orders")
        """
        result = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True)
        self.assertEqual(result.stdout, "1\n")
        self.assertIn("NotMountedError: lockfs needs Linux", result.stderr)


class Mounted(Contract, unittest.IsolatedAsyncioTestCase):
    ttl = 2  # even a busy machine notices the grant before then

    def setUp(self):
        self.top = Path(tempfile.mkdtemp(dir=os.environ["M"]))
        self.dir = self.top / "new/False"
        super().setUp()

    def tearDown(self):
        await_no_descriptors(self.top)
        eventually(lambda: not os.listdir(self.dir))

    def make_locks(self, keep_values=False):
        return lockfs.Locks(self.top / f"new/{keep_values}", keep_values=keep_values)

    def revoke(self, key):
        subprocess.check_output([os.environ["BIN"], "revoke", self.dir / lockfs.key_name(key)])

    def waiters(self, key):
        return int(os.getxattr(self.dir / key, "user.lockfs.waiters"))

    def has_file(self, key: str) -> bool:
        return key in os.listdir(self.dir)

    def test_removed_directory_is_created_again(self):
        self.dir.rmdir()
        self.assertTrue(is_free(self.locks, "a"))

    def test_only_other_programs_files_stay(self) -> None:
        used = self.top / "used"
        used.mkdir()
        (used / "marker").touch()
        locks = lockfs.Locks(used)
        for key in ("a", "marker"):
            self.assertTrue(is_free(locks, key))
        eventually(lambda: os.listdir(used) == ["marker"])

    def test_programs_may_disagree_about_keep_values(self) -> None:
        with lockfs.Locks(self.dir, keep_values=True).lock("a") as lock:
            lock.set_value(b"1")
        with self.locks.lock("a") as lock:
            self.assertEqual(lock.value, b"1")
        (self.dir / "a").unlink()

    def test_child_is_told_that_it_holds_nothing(self) -> None:
        program = """if True:
            import asyncio, lockfs, os, sys
            with lockfs.Locks(sys.argv[1]).lock("a") as lock:
                wanted = lock.wanted
                if os.fork() == 0:
                    print(lock.lost.is_set(), lock.lost.wait(), wanted.wait(), flush=True)
                    print(asyncio.run(lock.lost.wait_async()), flush=True)
                    os._exit(0)
                os.wait()
                print(lock.lost.is_set())
        """
        output = subprocess.check_output([sys.executable, "-Wignore", "-c", program, self.dir])
        self.assertEqual(output.split(), [b"True"] * 4 + [b"False"])

    def test_child_may_reuse_the_numbers_of_inherited_descriptors(self) -> None:
        program = """if True:
            import gc, lockfs, os, sys
            locks = lockfs.Locks(sys.argv[1])
            with locks.lock("a"):
                pass
            if os.fork():
                os._exit(0)
            os.closerange(3, 1024)
            own = [os.dup(1) for _ in range(20)]
            with locks.lock("a"):
                gc.collect()
            for fd in own:
                os.write(fd, b"x")
        """
        output = subprocess.check_output([sys.executable, "-Wignore", "-c", program, self.dir])
        self.assertEqual(output, b"x" * 20)

    def test_candidate_outlasts_a_shortage_of_descriptors(self) -> None:
        program = """if True:
            import lockfs, resource, sys
            locks = lockfs.Locks(sys.argv[1])
            limits = resource.getrlimit(resource.RLIMIT_NOFILE)
            resource.setrlimit(resource.RLIMIT_NOFILE, (0, limits[1]))
            def end_shortage(error):
                resource.setrlimit(resource.RLIMIT_NOFILE, limits)
                print(error.errno)
            lockfs._locks.dead_mounts.note_failure = end_shortage
            print(locks.lead("a", lambda lock: "elected"))
        """
        output = subprocess.check_output([sys.executable, "-c", program, self.dir])
        self.assertEqual(output, b"%d\nelected\n" % errno.EMFILE)

    def test_lazy_locks_check_the_mount_until_it_is_there(self):
        with tempfile.TemporaryDirectory() as local:
            locks = lockfs.Locks(f"{local}/mount/orders", lazy=True)
            self.assertRaises(lockfs.NotMountedError, is_free, locks, "a")
            self.assertRaises(lockfs.NotMountedError, locks.locked, "a")
            (self.top / "orders").mkdir()
            os.symlink(self.top, f"{local}/mount")
            self.assertTrue(is_free(locks, "a"))
        self.assertEqual(os.getxattr(self.top / "orders", "user.lockfs.ephemeral"), b"keys")
        self.assertRaises(lockfs.NotMountedError, locks.read_value, "a")

    def test_successor_waits_for_a_revoked_leader(self):
        was_free = []

        def work(lock):
            if not was_free:
                pool.submit(self.revoke, "a")
                lock.lost.wait()
                was_free.append(is_free(self.locks, "a"))

        with ThreadPoolExecutor(1) as pool:
            self.locks.lead("a", work)
        self.assertEqual(was_free, [False])

    def test_failed_commit_keeps_the_old_value(self):
        locks = self.make_locks(keep_values=True)
        with locks.lock("a") as lock:
            self.assertRaisesRegex(OSError, "too large", lock.set_value, bytes(300_000))
            lock.set_value(b"old value")
            self.assertRaisesRegex(OSError, "too large", lock.set_value, bytes(300_000))
        with locks.lock("a") as lock:
            self.assertEqual(lock.value, b"old value")

    def test_child_that_is_forked_during_an_open_keeps_no_lock(self) -> None:
        program = """if True:
            import lockfs, os, sys
            locks, real_open = lockfs.Locks(sys.argv[1]), os.open
            def open_and_fork(*arguments):
                fd = real_open(*arguments)
                if os.fork() == 0:
                    os.read(0, 1)
                    os._exit(0)
                return fd
            os.open = open_and_fork
            with locks.lock("a"):
                os._exit(0)
        """
        command = [sys.executable, "-Wignore", "-c", program, self.dir]
        with subprocess.Popen(command, stdin=subprocess.PIPE) as parent:
            self.assertEqual(parent.wait(), 0)
            with self.locks.lock("a", timeout=60):
                pass

    def test_copy_in_another_process_shares_no_lock(self) -> None:
        program = "import pickle, sys; pickle.load(sys.stdin.buffer).lock('a', timeout=0).acquire()"
        command = [sys.executable, "-c", program]
        with self.locks.lock("a") as lock:
            self.assertRaises(TypeError, pickle.dumps, lock)
            copy = pickle.dumps(self.locks)
            result = subprocess.run(command, input=copy, capture_output=True)
        self.assertIn(b"BusyError", result.stderr)
        subprocess.run(command, input=copy, check=True)

    def test_forked_child_has_only_its_own_locks(self):
        program = """if True:
            import lockfs, os, sys
            locks = lockfs.Locks(sys.argv[1])
            with locks.lock("a"):
                if os.fork() == 0:
                    sys.exit()
                os.wait()
                assert os.getxattr(sys.argv[1] + "/a", "user.lockfs.holders") == b"1"
                with locks.lock("b"):
                    if os.fork():
                        os._exit(0)
                    with locks.lock("a"), locks.lock("b"):
                        print("granted", flush=True)
                    os._exit(0)
        """
        output = subprocess.check_output([sys.executable, "-Wignore", "-c", program, self.dir])
        self.assertEqual(output, b"granted\n")


if __name__ == "__main__":
    unittest.main()
