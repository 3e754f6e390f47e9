import io.github.lockfs.HeldLock;
import io.github.lockfs.Locks;
import io.github.lockfs.Options;
import java.nio.file.Path;
import java.time.Duration;
import java.util.concurrent.FutureTask;

/**
 * Gets SIGTERM while it holds keys, and finishes some of them in a shutdown hook, as a server does:
 * Exit DIR INVALIDATES_ON_ERROR. See java_traps_test.go.
 */
public final class Exit {
  private Exit() {}

  public static void main(String[] args) throws Exception {
    Options options = Options.DEFAULT.withInvalidateOnError(Boolean.parseBoolean(args[1]));
    Options withTtl = options.withTtl(Duration.ofHours(1));
    Locks locks = Locks.keepingValues(Path.of(args[0]));
    locks.lock("stopped", options).setValue(new byte[] {1});
    locks.lock("shared", options.asShared());
    HeldLock renewed = locks.lock("stopped-after-renewal", withTtl);
    HeldLock finished = locks.lock("finished", withTtl);

    FutureTask<Void> finish = new FutureTask<>(() -> {
      renewed.renew();
      finished.renew();
      finished.close();
      locks.lock("late-finished", options).close();
      locks.lock("late-stopped", options);
      return null;
    });
    Runtime.getRuntime().addShutdownHook(new Thread(finish));
    new ProcessBuilder("sh", "-c", "kill " + ProcessHandle.current().pid()).start();
    finish.get();
    Thread.sleep(Long.MAX_VALUE);
  }
}
