import static java.nio.charset.StandardCharsets.UTF_8;

import io.github.lockfs.HeldLock;
import io.github.lockfs.LockTimeoutException;
import io.github.lockfs.Locks;
import io.github.lockfs.Options;
import java.io.InputStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.concurrent.Future;
import java.util.concurrent.atomic.AtomicInteger;

/**
 * The situations in which the JDK's own file classes get a lock wrong: Traps NAME DIR ARGUMENT...
 * It prints "ok" if the package gets it right. See java_traps_test.go.
 */
public final class Traps {
  private static final String KEY = "order";

  private final Path directory;
  private final Locks locks;
  private final Observer observer;

  private Traps(Path directory) {
    this.directory = directory;
    this.locks = Locks.keepingValues(directory);
    this.observer = new Observer(directory);
  }

  public static void main(String[] args) throws Exception {
    Traps traps = new Traps(Files.createDirectories(Path.of(args[1])));
    switch (args[0]) {
      case "busy-key" -> traps.waitForBusyKey();
      case "interrupted-holder" -> traps.interruptHolder();
      case "collector" -> traps.collectGarbage();
      case "children" -> traps.writeWhileChildrenStart();
      case "frozen-daemon" -> traps.startChildWhileFrozen(Path.of(args[2]));
      case "native-child" -> traps.closeWithChildren(args[2]);
      default -> throw new IllegalArgumentException("unknown trap " + args[0]);
    }
    System.out.println("ok");
  }

  private void waitForBusyKey() throws Exception {
    InputStream holder = observer.hold(KEY);
    Future<HeldLock> blocking = Support.Background.start(this::lock).result();
    Support.await("the first request waits", () -> observer.waiters(KEY) == 1);
    Future<HeldLock> async = locks.lockAsync(KEY, Options.DEFAULT.asShared());
    Support.await("the second request waits", () -> observer.waiters(KEY) == 2);

    Support.check(locks.tryLock(KEY).isEmpty(), "tryLock fails");
    Support.check(!locks.asLock(KEY).tryLock(), "the JDK's tryLock fails");
    try {
      locks.lock(KEY, Duration.ofMillis(300));
      throw new AssertionError("a request has entered beside the holder");
    } catch (LockTimeoutException expected) {
      Support.check(!blocking.isDone() && !async.isDone(), "the other requests still wait");
    }

    holder.close();
    HeldLock first = blocking.get();
    Support.check(!async.isDone(), "the second request waits for the first");
    first.close();
    async.get().close();
  }

  private void interruptHolder() throws Exception {
    Thread holder = Thread.currentThread();
    try (HeldLock lock = locks.lock(KEY, Options.DEFAULT.withTtl(Duration.ofHours(1)))) {
      // Interrupts arrive both before the calls and during them.
      Thread interrupter = Support.Background.start(() -> {
        while (true) {
          holder.interrupt();
          Thread.sleep(1);
        }
      }).thread();
      for (int round = 0; round < 50; round++) {
        holder.interrupt();
        lock.setValue(("round " + round).getBytes(UTF_8));
        lock.renew();
        Support.check(Thread.interrupted(), "the calls keep the interrupt");
      }
      interrupter.interrupt();
      while (interrupter.isAlive()) {
        Thread.yield();
      }
      Thread.interrupted();
      Support.check(!lock.isLost() && observer.holders(KEY) == 1, "the lock is still held");
      holder.interrupt();
    }
    Support.check(Thread.interrupted(), "close keeps the interrupt");
    Support.check(observer.holders(KEY) == 0, "close releases the lock");
    Support.check(Files.readString(directory.resolve(KEY)).equals("round 49"), "values commit");
  }

  private void collectGarbage() throws Exception {
    Locks.keepingValues(directory).lock("dropped", Options.DEFAULT);
    Locks.keepingValues(directory).lockAsync("dropped-future", Options.DEFAULT);
    Locks.keepingValues(directory).asLock("dropped-jdk-lock").lock();
    Support.await("the future is granted", () -> observer.holders("dropped-future") == 1);

    // A plain stream shows when the collector and the cleaner have done their work.
    for (int round = 0; round < 3; round++) {
      observer.hold("stream");
      Support.await("the collector closes a stream", () -> {
        System.gc();
        return observer.holders("stream") == 0;
      });
    }
    for (String key : new String[] {"dropped", "dropped-future", "dropped-jdk-lock"}) {
      Support.check(observer.holders(key) == 1, key + " is still held");
    }
  }

  /** A child has copies of all descriptors until it has started, and closes them. */
  private void writeWhileChildrenStart() throws Exception {
    AtomicInteger childCount = new AtomicInteger();
    Future<Object> starter = Support.Background.start(() -> {
      while (childCount.incrementAndGet() < 100) {
        new ProcessBuilder("true").start().waitFor();
      }
      return null;
    }).result();

    String last = "";
    for (int round = 0; !starter.isDone(); round++) {
      try (HeldLock lock = lock()) {
        String value = new String(lock.value(), UTF_8);
        Support.check(lock.isValid() && value.equals(last), value + " is valid, and is " + last);
        for (int write = 0; write < 5; write++) {
          last = (round + write) % 2 == 0 ? "" : round + "." + write;
          lock.setValue(last.getBytes(UTF_8));
        }
      }
    }
    starter.get();
  }

  /** The start hangs until the daemon continues, but must not delay the news of the loss. */
  private void startChildWhileFrozen(Path frozenMarker) throws Exception {
    HeldLock lock = lock();
    System.out.println("held");
    Support.await("the daemon is frozen", () -> Files.exists(frozenMarker));
    Future<Integer> child = Support.Background.start(() -> {
      int exitCode = new ProcessBuilder("true").start().waitFor();
      System.out.println("started");
      return exitCode;
    }).result();
    lock.lost().toCompletableFuture().get();
    System.out.println("lost");
    child.get();
  }

  /** Loading the library starts a child, which inherits the descriptors. */
  private void closeWithChildren(String library) throws Exception {
    HeldLock first = lock();
    Process child = new ProcessBuilder("sleep", "600").start();
    first.close();
    Support.await("ProcessBuilder's child keeps no lock", () -> observer.holders(KEY) == 0);
    child.destroy();

    HeldLock second = lock();
    locks.lock("unclosed", Options.DEFAULT);
    System.load(library);
    second.close();
    Support.await("the native child keeps no lock", () -> observer.holders(KEY) == 0);
  }

  private HeldLock lock() throws InterruptedException {
    return locks.lock(KEY, Options.DEFAULT);
  }
}
