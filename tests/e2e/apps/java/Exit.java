import io.github.lockfs.HeldLock;
import io.github.lockfs.Locks;
import io.github.lockfs.Options;
import java.lang.reflect.Field;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Map;
import java.util.concurrent.FutureTask;

/**
 * Gets SIGTERM while it holds keys, and finishes some of them in a shutdown hook, as a server does:
 * Exit DIR. See java_traps_test.go.
 */
public final class Exit {
  private static final Options WITH_TTL = Options.DEFAULT.withTtl(Duration.ofHours(1));

  private Exit() {}

  public static void main(String[] args) throws Exception {
    Locks locks = Locks.keepingValues(Path.of(args[0]));
    locks.lock("stopped", Options.DEFAULT).setValue(new byte[] {1});
    locks.lock("shared", Options.DEFAULT.asShared());
    HeldLock renewed = locks.lock("stopped-after-renewal", WITH_TTL);
    HeldLock finished = locks.lock("finished", WITH_TTL);
    Thread packageHook = findPackageHook();

    FutureTask<Void> finish = new FutureTask<>(() -> {
      Support.await("the package's hook has run", () -> hasEnded(packageHook));
      renewed.renew();
      finished.renew();
      finished.close();
      locks.lock("late-finished", Options.DEFAULT).close();
      locks.lock("late-stopped", Options.DEFAULT);
      return null;
    });
    Runtime.getRuntime().addShutdownHook(new Thread(finish));
    new ProcessBuilder("sh", "-c", "kill " + ProcessHandle.current().pid()).start();
    finish.get();
    Thread.sleep(Long.MAX_VALUE);
  }

  private static boolean hasEnded(Thread thread) {
    return thread.getState() == Thread.State.TERMINATED;
  }

  /** Hooks run in no particular order. This needs --add-opens java.base/java.lang=ALL-UNNAMED. */
  private static Thread findPackageHook() throws ReflectiveOperationException {
    Field hooks = Class.forName("java.lang.ApplicationShutdownHooks").getDeclaredField("hooks");
    hooks.setAccessible(true);
    return ((Map<?, ?>) hooks.get(null))
        .keySet().stream()
        .map(Thread.class::cast)
        .filter(hook -> hook.getName().equals("lockfs-exit"))
        .findAny()
        .orElseThrow();
  }
}
