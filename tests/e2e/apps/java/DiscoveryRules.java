import static java.nio.charset.StandardCharsets.UTF_8;

import io.github.lockfs.FakeLocks;
import io.github.lockfs.Follower;
import io.github.lockfs.HeldLock;
import io.github.lockfs.Holder;
import io.github.lockfs.LockBusyException;
import io.github.lockfs.Locks;
import io.github.lockfs.Options;
import io.github.lockfs.Registration;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.function.Predicate;
import java.util.logging.Level;
import java.util.logging.Logger;

/**
 * What followers and members do both on a mount and in the stand-in: DiscoveryRules NAME DIR. It
 * prints "ok" if both comply. See java_discovery_test.go.
 */
public final class DiscoveryRules {
  /** A logger that nothing refers to would lose its level. */
  private static final Logger LOGGER = Logger.getLogger("io.github.lockfs");

  private static final Duration PATIENCE = Duration.ofMinutes(1);
  private static final byte[] ADDRESS = "10.0.0.1:80".getBytes(UTF_8);

  private final Locks locks;

  private DiscoveryRules(Locks locks) {
    this.locks = locks;
  }

  public static void main(String[] args) throws Exception {
    LOGGER.setLevel(Level.OFF);
    Path directory = Path.of(args[1]);
    for (Locks locks : List.of(new FakeLocks(), Locks.in(directory))) {
      DiscoveryRules rules = new DiscoveryRules(locks);
      switch (args[0]) {
        case "values" -> rules.followValues();
        case "leaders" -> rules.followLeaders();
        case "members" -> rules.followMembers();
        case "names" -> rules.waitForNames();
        default -> throw new IllegalArgumentException("unknown test " + args[0]);
      }
    }
    Support.await("no descriptor is left", () -> new Observer(directory).countDescriptors() == 0);
    System.out.println("ok");
  }

  private void followValues() throws Exception {
    String longKey = "long:".repeat(100);
    for (String key : List.of("order:7, @é", longKey)) {
      try (Follower<byte[]> one = locks.watch(key);
          Follower<Map<String, byte[]>> all = locks.watchAll()) {
        Support.check(one.next().orElseThrow().length == 0, "a key starts without a value");
        Support.check(all.next().orElseThrow().isEmpty(), "the directory starts empty");

        byte[] value = everyByte(50_000);
        setValue(key, value);
        Support.check(Arrays.equals(one.next().orElseThrow(), value), "watch has the value");
        String listedKey = key.equals(longKey) ? Locks.keyName(key) : key;
        Map<String, byte[]> values = all.next().orElseThrow();
        Support.check(Arrays.equals(values.get(listedKey), value), "watchAll has it by key");

        for (int i = 1; i <= 20; i++) {
          setValue(key, new byte[i]);
          try (Follower<byte[]> late = locks.watch(key)) {
            Support.check(late.next().orElseThrow().length == i, "a new follower is up to date");
          }
        }
        setValue(key, new byte[0]);
        await(one, latest -> latest.length == 0);
        await(all, Map::isEmpty);
        Support.check(values.keySet().equals(Set.of(listedKey)), "an old state stays as it was");
      }
    }
  }

  private void followLeaders() throws Exception {
    try (Follower<Holder> leaders = locks.observe("job:1");
        Follower<Map<String, Holder>> members = locks.observeAll()) {
      Support.check(leaders.next().isEmpty(), "nobody leads at first");
      for (String address : List.of("first", "second")) {
        try (HeldLock lock = locks.lock("job:1", Options.DEFAULT)) {
          Holder elected = leaders.next(PATIENCE).orElseThrow();
          Support.check(elected.token() == lock.token(), "the leader has its token");
          Support.check(elected.pid() == ProcessHandle.current().pid(), "the leader has its pid");
          Support.check(elected.value().length == 0, "it does not have its predecessor's value");

          byte[] value = address.getBytes(UTF_8);
          lock.setValue(value);
          Holder expected = new Holder(value, elected.host(), elected.pid(), lock.token());
          Support.check(leaders.next(PATIENCE).orElseThrow().equals(expected), "it has its own");
          await(members, Map.of("job:1", expected)::equals);
        }
        Support.check(leaders.next(PATIENCE).isEmpty(), "nobody leads after the release");
        await(members, Map::isEmpty);
      }
    }
    try (HeldLock reader = locks.lock("job:1", Options.DEFAULT.asShared());
        Follower<Holder> leaders = locks.observe("job:1")) {
      Support.check(leaders.next().isEmpty() && !reader.isLost(), "a reader is no leader");
    }
  }

  private void followMembers() throws Exception {
    AtomicBoolean isHealthy = new AtomicBoolean(true);
    byte[] value = everyByte(64 * 1024);
    try (Follower<Map<String, Holder>> members = locks.observeAll()) {
      try (Registration member = locks.register("web:1", value, isHealthy::get)) {
        Holder first = await(members, all -> all.containsKey("web:1")).get("web:1");
        Support.check(Arrays.equals(first.value(), value), "the member has its whole value");
        Support.check(first.pid() == ProcessHandle.current().pid(), "the member has its pid");
        Support.await("it has no error", () -> member.error().isEmpty());

        isHealthy.set(false);
        await(members, Map::isEmpty);
        Support.await("it has an error", () -> hasError(member, "its check fails"));
        isHealthy.set(true);
        Holder second = await(members, all -> all.containsKey("web:1")).get("web:1");
        Support.check(second.token() > first.token(), "it returns with a new token");
      }
      await(members, Map::isEmpty);
    }
  }

  private void waitForNames() throws Exception {
    HeldLock lock = locks.lock("a", Options.DEFAULT);
    Registration first = locks.register("a", ADDRESS, PATIENCE);
    Support.await("a lock keeps a member out", () -> isBusy(first));
    lock.close();
    Support.await("the member follows the lock", () -> first.error().isEmpty());
    Support.check(locks.tryLock("a").isEmpty(), "a member excludes locks on its key");
    locks.tryLock("other").orElseThrow().close();

    Registration second = locks.register("a", ADDRESS, PATIENCE);
    Support.await("the name is taken", () -> isBusy(second));
    first.close();
    Support.await("the second member follows the first", () -> second.error().isEmpty());

    setValue("setting", ADDRESS);
    Registration refused = locks.register("setting", ADDRESS);
    Support.await("a stored value is safe", () -> hasError(refused, "has a stored value"));
    refused.close();
    second.close();
    locks.lock("a", PATIENCE).close();
  }

  private void setValue(String key, byte[] value) throws InterruptedException {
    try (HeldLock lock = locks.lock(key, Options.DEFAULT)) {
      lock.setValue(value);
    }
  }

  private static <T> T await(Follower<T> follower, Predicate<T> condition) throws Exception {
    Optional<T> state = Optional.empty();
    while (state.isEmpty()) {
      state = follower.next(PATIENCE).filter(condition);
    }
    return state.get();
  }

  private static boolean isBusy(Registration member) {
    return member.error().orElse(null) instanceof LockBusyException;
  }

  private static boolean hasError(Registration member, String text) {
    return member.error().filter(error -> error.getMessage().contains(text)).isPresent();
  }

  private static byte[] everyByte(int size) {
    byte[] value = new byte[size];
    for (int i = 0; i < size; i++) {
      value[i] = (byte) i;
    }
    return value;
  }
}
