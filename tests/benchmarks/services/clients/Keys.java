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
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.concurrent.atomic.AtomicLong;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.locks.InterProcessMutex;
import org.apache.curator.retry.RetryNTimes;

/** The Java client of packages.go: Keys LIBRARY WARM-UP-SECONDS ADDRESS KEY TASKS SECONDS. */
public final class Keys {
  private static final Duration TIMEOUT = Duration.ofSeconds(30);

  /** The JIT compiler counts calls, and many threads make the most of them. */
  private static final int WARM_UP_THREADS = 32;

  private interface Library {
    void lockAndRelease(String key) throws Exception;
  }

  private final Library library;
  private final String fixedKey;
  private final String keyPrefix = ProcessHandle.current().pid() + "-";
  private final AtomicLong count = new AtomicLong();
  private final ExecutorService threads = Executors.newCachedThreadPool();

  private Keys(Library library, String fixedKey) {
    this.library = library;
    this.fixedKey = fixedKey;
  }

  public static void main(String[] args) throws Exception {
    Library library = args[0].equals("curator") ? connectCurator(args[2]) : openLockfs(args[2]);
    Keys keys = new Keys(library, args[3]);
    keys.run(WARM_UP_THREADS, parseSeconds(args[1]));
    System.out.println("ready");

    var input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
    input.readLine();
    System.out.println(keys.run(Integer.parseInt(args[4]), parseSeconds(args[5])));
    input.readLine();
    System.exit(0); // Curator's threads would keep the process alive.
  }

  private static Library openLockfs(String directory) {
    Locks locks = Locks.in(Path.of(directory));
    return key -> locks.lock(key, TIMEOUT).close();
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
      mutex.release();
    };
  }

  private static Duration parseSeconds(String text) {
    return Duration.ofMillis(Math.round(Double.parseDouble(text) * 1000));
  }

  /** Returns the number of locks that the threads took. */
  private long run(int threadCount, Duration duration) throws Exception {
    long before = count.get();
    long start = System.nanoTime();
    Callable<Void> task = () -> {
      while (System.nanoTime() - start < duration.toNanos()) {
        String newKey = keyPrefix + count.incrementAndGet();
        library.lockAndRelease(fixedKey.isEmpty() ? newKey : fixedKey);
      }
      return null;
    };
    for (Future<Void> result : threads.invokeAll(Collections.nCopies(threadCount, task))) {
      result.get();
    }
    return count.get() - before;
  }
}
