import io.github.lockfs.Locks;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Collections;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.concurrent.atomic.AtomicLong;
import java.util.function.LongSupplier;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.locks.InterProcessMutex;
import org.apache.curator.retry.RetryNTimes;

/** The Java client of packages.go: Keys LIBRARY WARM-UP ADDRESS KEY TASKS SECONDS RATE HOLD. */
public final class Keys {
  private static final Duration TIMEOUT = Duration.ofSeconds(30);

  /** The JIT compiler counts calls, and many threads make the most of them. */
  private static final int WARM_UP_THREADS = 32;

  private interface Library {
    AutoCloseable lock(String key) throws Exception;
  }

  private interface Task {
    void runUntil(long end) throws Exception;
  }

  private final Library library;
  private final String fixedKey;
  private final String keyPrefix = ProcessHandle.current().pid() + "-";
  private final AtomicLong count = new AtomicLong();
  private final StringBuffer waits = new StringBuffer(); // in microseconds, each after a space
  private final ExecutorService threads = Executors.newCachedThreadPool();

  private Keys(Library library, String fixedKey) {
    this.library = library;
    this.fixedKey = fixedKey;
  }

  public static void main(String[] args) throws Exception {
    Library library = args[0].equals("curator") ? connectCurator(args[2]) : openLockfs(args[2]);
    Keys keys = new Keys(library, args[3]);
    keys.run(keys::lockUntil, WARM_UP_THREADS, parseSeconds(args[1]));
    System.out.println("ready");

    var input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
    input.readLine();
    int tasks = Integer.parseInt(args[4]);
    double taskRate = Double.parseDouble(args[6]) / tasks;
    Duration hold = parseSeconds(args[7]);
    Task task = taskRate > 0 ? end -> keys.lockAtRandomUntil(end, taskRate, hold) : keys::lockUntil;
    long lockCount = keys.run(task, tasks, parseSeconds(args[5]));
    System.out.println(lockCount + keys.waits.toString());
    input.readLine();
    System.exit(0); // Curator's threads would keep the process alive.
  }

  private static Library openLockfs(String directory) {
    Locks locks = Locks.in(Path.of(directory));
    return key -> locks.lock(key, TIMEOUT);
  }

  private static Library connectCurator(String address) throws InterruptedException {
    CuratorFramework client = CuratorFrameworkFactory.newClient(address, new RetryNTimes(5, 1000));
    client.start();
    client.blockUntilConnected();
    return key -> {
      InterProcessMutex mutex = new InterProcessMutex(client, "/curator/" + key);
      if (!mutex.acquire(TIMEOUT.toSeconds(), TimeUnit.SECONDS)) {
        throw new TimeoutException(key);
      }
      return mutex::release;
    };
  }

  private static Duration parseSeconds(String text) {
    return Duration.ofMillis(Math.round(Double.parseDouble(text) * 1000));
  }

  private AutoCloseable lockNextKey() throws Exception {
    String newKey = keyPrefix + count.incrementAndGet();
    return library.lock(fixedKey.isEmpty() ? newKey : fixedKey);
  }

  private void lockUntil(long end) throws Exception {
    while (end - System.nanoTime() > 0) {
      lockNextKey().close();
    }
  }

  private void lockAtRandomUntil(long end, double rate, Duration hold) throws Exception {
    ThreadLocalRandom random = ThreadLocalRandom.current();
    LongSupplier pause = () -> Math.round(random.nextExponential() * 1e9 / rate);
    long first = System.nanoTime() + pause.getAsLong();
    for (long due = first; end - due > 0; due += pause.getAsLong()) {
      long start = due;
      if (due - System.nanoTime() > 0) {
        TimeUnit.NANOSECONDS.sleep(due - System.nanoTime());
        start = System.nanoTime();
      }
      AutoCloseable lock = lockNextKey();
      waits.append(" " + (System.nanoTime() - start) / 1000);
      TimeUnit.NANOSECONDS.sleep(hold.toNanos());
      lock.close();
    }
  }

  /** Returns the number of locks that the threads took. */
  private long run(Task task, int threadCount, Duration duration) throws Exception {
    long before = count.get();
    long end = System.nanoTime() + duration.toNanos();
    Callable<Void> job = () -> {
      task.runUntil(end);
      return null;
    };
    for (Future<Void> result : threads.invokeAll(Collections.nCopies(threadCount, job))) {
      result.get();
    }
    return count.get() - before;
  }
}
