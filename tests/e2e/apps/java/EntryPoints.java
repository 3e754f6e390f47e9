import io.github.lockfs.HeldLock;
import io.github.lockfs.LockLostException;
import io.github.lockfs.Locks;
import io.github.lockfs.Options;
import io.github.lockfs.Work;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeUnit;

/** Takes a lock in each of Java's ways at once; see entryPoint in guarantees_test.go. */
public final class EntryPoints {
  private static final Duration TIMEOUT = Duration.ofSeconds(5);
  private static final Duration TTL = Duration.ofSeconds(10);
  private static final long PAUSE_MILLIS = 200;

  private final Locks locks;
  private final Path logs;
  private final String behavior;
  private final String name;

  private EntryPoints(Locks locks, Path logs, String behavior, String name) {
    this.locks = locks;
    this.logs = logs;
    this.behavior = behavior;
    this.name = name;
  }

  public static void main(String[] args) {
    Locks locks = Locks.keepingValues(Path.of(args[0]));
    for (String name : List.of(args).subList(3, args.length)) {
      new Thread(new EntryPoints(locks, Path.of(args[1]), args[2], name)::run).start();
    }
  }

  private void run() {
    try {
      switch (name) {
        case "java-key" -> hold(locks.lock(name, options()));
        case "java-async" -> hold(locks.lockAsync(name, options()).get());
        case "java-leader" -> lead();
        default -> throw new AssertionError("unknown entry point " + name);
      }
      note("ended:ok");
    } catch (ExecutionException e) {
      note("ended:" + Support.errorName(e.getCause()));
    } catch (IOException | InterruptedException | RuntimeException e) {
      note("ended:" + Support.errorName(e));
    }
  }

  private Options options() {
    return switch (behavior) {
      case "impatient" -> Options.DEFAULT.withTimeout(TIMEOUT);
      case "renewing" -> Options.DEFAULT.withTtl(TTL);
      default -> Options.DEFAULT;
    };
  }

  private void hold(HeldLock lock) throws IOException {
    try (lock) {
      // An ordinary holder is not interrupted by the package, so this one asks for it.
      lock.lost().thenRun(Thread.currentThread()::interrupt);
      work(lock);
    }
  }

  private void lead() throws IOException, InterruptedException {
    Thread campaign = Thread.currentThread();
    if (behavior.equals("impatient")) {
      after(TIMEOUT.toMillis()).thenRun(campaign::interrupt);
    }
    Work<IOException> oneTerm = lock -> {
      work(lock);
      if (lock.isLost()) {
        campaign.interrupt();
      }
    };
    if (behavior.equals("renewing")) {
      locks.lead(name, TTL, oneTerm);
    } else {
      locks.lead(name, oneTerm);
    }
  }

  /** Works until the test says to finish, or until an interrupt tells of a loss. */
  private void work(HeldLock lock) throws IOException {
    if (behavior.equals("forking")) {
      new ProcessBuilder("sleep", "600").start();
    }
    note("held");
    try {
      while (!Files.exists(logs.resolve("finish"))) {
        Thread.sleep(PAUSE_MILLIS);
        if (behavior.equals("renewing")) {
          renew(lock);
        }
      }
    } catch (InterruptedException e) {
      note("told");
      after(behavior.equals("renewing") ? 1500 : 500).join();
      note("stopped");
    }
  }

  private static void renew(HeldLock lock) {
    try {
      lock.renew();
    } catch (LockLostException e) {
      Support.check(lock.isLost(), "a lock that cannot be renewed is lost");
    }
  }

  private static CompletableFuture<Void> after(long millis) {
    return new CompletableFuture<Void>().completeOnTimeout(null, millis, TimeUnit.MILLISECONDS);
  }

  private void note(String event) {
    Support.appendLine(logs.resolve(name), event);
  }
}
