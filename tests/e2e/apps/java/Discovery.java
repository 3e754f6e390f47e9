import static java.nio.charset.StandardCharsets.UTF_8;

import io.github.lockfs.Follower;
import io.github.lockfs.Holder;
import io.github.lockfs.LockException;
import io.github.lockfs.Locks;
import io.github.lockfs.Registration;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Map;
import java.util.Optional;
import java.util.TreeMap;
import java.util.concurrent.CancellationException;
import java.util.concurrent.ExecutionException;
import java.util.function.Function;
import java.util.logging.Level;
import java.util.logging.Logger;

/**
 * A program for java_discovery_test.go: Discovery COMMAND DIR ARGUMENT...
 *
 * <pre>
 * watch DIR KEY           prints each value as "[VALUE]", or "none"
 * observe DIR KEY         prints each leader as "[VALUE@HOST]", or "none"
 * watch-all DIR           prints each state as "{KEY=VALUE, KEY=VALUE}", or "none"
 * observe-all DIR         does the same, with VALUE@HOST
 * register DIR KEY VALUE  stays registered, with a TTL of a minute
 * frozen DIR FILE         prints "ready"; once FILE says that the daemon is frozen, closes a
 *                         follower and a member, and prints "closed"; then prints "resumed"
 * </pre>
 */
public final class Discovery {
  /** A logger that nothing refers to would lose its level. */
  private static final Logger LOGGER = Logger.getLogger("io.github.lockfs");

  private static final Duration TTL = Duration.ofMinutes(1);

  private Discovery() {}

  public static void main(String[] args) throws Exception {
    LOGGER.setLevel(Level.OFF); // Whether there is a warning depends on how long a restart takes.
    Locks locks = Locks.in(Path.of(args[1]));
    try {
      switch (args[0]) {
        case "watch" -> print(locks.watch(args[2]), value -> "[" + text(value) + "]");
        case "observe" -> print(locks.observe(args[2]), leader -> "[" + describe(leader) + "]");
        case "watch-all" -> print(locks.watchAll(), all -> describe(all, Discovery::text));
        case "observe-all" -> print(locks.observeAll(), all -> describe(all, Discovery::describe));
        case "register" -> {
          locks.register(args[2], args[3].getBytes(UTF_8), TTL);
          Thread.currentThread().join();
        }
        case "frozen" -> closeWhileFrozen(locks, Path.of(args[2]));
        default -> throw new IllegalArgumentException("unknown command " + args[0]);
      }
    } catch (LockException e) {
      System.out.println(Support.errorName(e) + ": " + e.getMessage());
      System.exit(1);
    }
  }

  private static <T> void print(Follower<T> follower, Function<T, String> describe)
      throws InterruptedException {
    while (true) {
      System.out.println(follower.next().map(describe).orElse("none"));
    }
  }

  /** It leaves a follower open, which must not keep the JVM from exiting. */
  private static void closeWhileFrozen(Locks locks, Path isFrozen) throws Exception {
    Registration member = locks.register("m", "up".getBytes(UTF_8), TTL);
    Follower<Map<String, Holder>> closed = locks.observeAll();
    Follower<Map<String, Holder>> survivor = locks.observeAll();
    Support.await("m is listed", () -> closed.next().orElse(Map.of()).containsKey("m"));
    System.out.println("ready");
    Support.await("the daemon is frozen", () -> Files.exists(isFrozen));
    Support.await("the silence is noticed", () -> closed.next().isEmpty());
    Support.check(survivor.next().isEmpty(), "all followers notice it");

    Support.Background<?> interrupted = startWaiting(survivor);
    interrupted.thread().interrupt();
    Support.check(failureOf(interrupted) instanceof InterruptedException, "the wait is ended");
    Support.Background<?> canceled = startWaiting(closed);
    closed.close();
    Support.check(failureOf(canceled) instanceof CancellationException, "closing ends the wait");
    member.close();
    Support.check(locks.watch("new").next().isEmpty(), "a new follower cannot tell either");
    System.out.println("closed");

    Support.await("m has left", () -> survivor.next().equals(Optional.of(Map.of())));
    System.out.println("resumed");
  }

  private static Support.Background<?> startWaiting(Follower<?> follower) throws Exception {
    Support.Background<?> call = Support.Background.start(() -> follower.next());
    Support.await("the call waits", () -> call.thread().getState() != Thread.State.RUNNABLE);
    return call;
  }

  private static Throwable failureOf(Support.Background<?> call) throws InterruptedException {
    try {
      throw new AssertionError("the call has returned " + call.result().get());
    } catch (ExecutionException e) {
      return e.getCause();
    }
  }

  private static <T> String describe(Map<String, T> all, Function<T, String> describe) {
    Map<String, String> sorted = new TreeMap<>();
    all.forEach((key, entry) -> sorted.put(key, describe.apply(entry)));
    return sorted.toString();
  }

  private static String describe(Holder holder) {
    return text(holder.value()) + "@" + holder.host();
  }

  private static String text(byte[] value) {
    return new String(value, UTF_8);
  }
}
