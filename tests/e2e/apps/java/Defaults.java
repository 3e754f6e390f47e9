import io.github.lockfs.HeldLock;
import io.github.lockfs.LockLostException;
import io.github.lockfs.Locks;
import io.github.lockfs.Options;
import java.io.FileInputStream;
import java.io.FileNotFoundException;
import java.io.IOException;
import java.io.InputStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.Lock;
import java.util.concurrent.locks.LockSupport;

/**
 * What the obvious calls do on a mount: Defaults NAME DIR. It prints "ok" if they are safe. See
 * java_defaults_test.go.
 */
public final class Defaults {
  private static final String KEY = "order";
  private static final Options WAIT = Options.DEFAULT;
  private static final byte[] VALUE = {1};

  private final Path directory;
  private final Locks locks;
  private final Observer observer;

  private Defaults(Path directory) {
    this.directory = directory;
    this.locks = Locks.in(directory);
    this.observer = new Observer(directory);
  }

  public static void main(String[] args) throws Exception {
    Defaults defaults = new Defaults(Path.of(args[1]));
    switch (args[0]) {
      case "values" -> defaults.keepOnlyValues();
      case "marks" -> defaults.markAbnormalEnds();
      case "tenant" -> defaults.lockDirectoryAsKey();
      case "jdk-lock" -> defaults.useJdkLock();
      case "thread-group" -> defaults.interruptThreadGroup();
      case "descriptors" -> defaults.campaignWithoutDescriptors();
      default -> throw new IllegalArgumentException("unknown test " + args[0]);
    }
    System.out.println("ok");
  }

  private void keepOnlyValues() throws Exception {
    Support.check(!isValid("new"), "a new key is invalid");
    for (int round = 0; round < 3; round++) {
      try (HeldLock lock = locks.lock(KEY, WAIT)) {
        lock.setValue(new byte[lock.value().length + 1]);
      }
    }
    locks.lead(KEY, lock -> {});
    Support.check(valueOf(KEY).length == 3 && isValid(KEY), "the counter is 3, and valid");

    locks.lead("leader", lock -> lock.setValue(VALUE));
    Support.check(valueOf("leader").length == 0, "a leader's value ends with its term");
    setValue(KEY, new byte[0]);
    Support.await("no key's file is left", () -> observer.countFiles() == 0);

    Locks.keepingValues(directory).lead("leader", lock -> lock.setValue(VALUE));
    Support.check(valueOf("leader").length == 1, "keepingValues keeps a leader's value");
  }

  private void markAbnormalEnds() throws Exception {
    failUnder(WAIT, true);
    Support.check(!isValid(KEY), "an exception marks a new key's first value");
    for (boolean marks : List.of(true, false)) {
      Options options = WAIT.withInvalidateOnError(marks);
      setValue(KEY, VALUE);
      failUnder(options, false);
      Support.check(isValid(KEY) != marks, "an exception follows " + options);

      setValue(KEY, VALUE);
      locks.lock(KEY, options.withTtl(Duration.ofSeconds(2)));
      Support.check(isValid(KEY) != marks, "an expired TTL follows " + options);
    }

    for (int round = 0; round < 100; round++) {
      HeldLock holder = locks.lock(KEY, WAIT);
      CompletableFuture<HeldLock> request = locks.lockAsync(KEY, WAIT);
      holder.close();
      if (!request.cancel(false)) {
        request.get().close();
      }
    }
    Support.check(isValid(KEY), "a request that is withdrawn at its grant marks nothing");
  }

  private void failUnder(Options options, boolean setsValue) throws InterruptedException {
    try {
      locks.withLock(KEY, options, lock -> {
        if (setsValue) {
          lock.setValue(VALUE);
        }
        throw new IOException();
      });
      throw new AssertionError("the block's exception was swallowed");
    } catch (IOException expected) {
      // The caller checks the mark.
    }
  }

  private void lockDirectoryAsKey() throws Exception {
    Path tenant = Files.createDirectories(directory.resolve("acme"));
    Path link = Files.createSymbolicLink(Path.of(System.getenv("T"), "link"), tenant);
    Locks orders = Locks.in(link);
    orders.withLock(KEY, WAIT, lock -> {
      Support.check(locks.tryLock("acme").isEmpty(), "a key keeps out its directory's lock");
      return null;
    });
    locks.withLock("acme", WAIT, lock -> {
      Support.check(orders.tryLock(KEY).isEmpty(), "a directory's lock keeps out its own thread");
      return null;
    });
    orders.lock(KEY, WAIT).close();
  }

  private void useJdkLock() throws Exception {
    for (int i = 0; i < 20; i++) {
      Lock free = locks.asLock("free-" + i);
      Support.check(free.tryLock(1, TimeUnit.NANOSECONDS), "a short tryLock takes a free key");
      free.unlock();
    }

    Lock lock = locks.asLock(KEY);
    lock.lock();
    new ProcessBuilder(System.getenv("BIN"), "revoke", directory.resolve(KEY).toString()).start();
    while (!Thread.currentThread().isInterrupted()) {
      LockSupport.park();
    }
    try {
      lock.unlock();
      throw new AssertionError("unlock has hidden the loss");
    } catch (LockLostException expected) {
      Support.check(!Thread.interrupted(), "unlock clears the interrupt");
    }
  }

  /** The first request starts the package's threads. */
  private void interruptThreadGroup() throws Exception {
    ThreadGroup jobs = new ThreadGroup("jobs");
    CompletableFuture<HeldLock> first = new CompletableFuture<>();
    Thread job = new Thread(jobs, () -> first.complete(locks.tryLock(KEY).orElseThrow()));
    job.start();
    job.join();
    try (HeldLock lock = first.get()) {
      Support.check(jobs.activeCount() == 0, "the job's group has none of the package's threads");
      jobs.interrupt();
      ThreadGroup main = Thread.currentThread().getThreadGroup();
      main.interrupt();
      main.getParent().interrupt(); // This group contains all threads.
      Thread.interrupted();
      lock.setValue(VALUE);
    }
  }

  private void campaignWithoutDescriptors() throws Exception {
    // Classes cannot be loaded from a directory without a descriptor, so we load them first.
    locks.lead(KEY, lock -> {});
    Path classes = Path.of(Locks.class.getResource("Locks.class").toURI()).getParent();
    for (String file : classes.toFile().list()) {
      Class.forName("io.github.lockfs." + file.replace(".class", ""));
    }
    Support.Background.start(() -> null);
    Support.await("the feed is closed", () -> observer.countDescriptors() == 0);

    List<InputStream> crowd = openAllDescriptors();
    Future<Object> campaign = Support.Background.start(() -> {
      locks.lead(KEY, lock -> {});
      return null;
    }).result();
    Thread.sleep(1000); // This is how long the shortage lasts.
    Support.check(!campaign.isDone(), "the campaign continues");
    for (InputStream stream : crowd) {
      stream.close();
    }
    campaign.get();
  }

  private static List<InputStream> openAllDescriptors() {
    List<InputStream> streams = new ArrayList<>();
    try {
      while (true) {
        streams.add(new FileInputStream("/dev/null"));
      }
    } catch (FileNotFoundException e) {
      return streams;
    }
  }

  private void setValue(String key, byte[] value) throws InterruptedException {
    try (HeldLock lock = locks.lock(key, WAIT)) {
      lock.setValue(value);
    }
  }

  private byte[] valueOf(String key) throws InterruptedException {
    return locks.withLock(key, WAIT, HeldLock::value);
  }

  private boolean isValid(String key) throws InterruptedException {
    return locks.withLock(key, WAIT, HeldLock::isValid);
  }
}
