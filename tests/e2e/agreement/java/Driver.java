import static java.nio.charset.StandardCharsets.UTF_8;

import io.github.lockfs.FakeLocks;
import io.github.lockfs.FakeQueues;
import io.github.lockfs.Locks;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.file.Path;
import java.util.HashMap;
import java.util.Map;
import java.util.stream.Collectors;

/** The driver for the Java package. driver_test.go and facts_test.go describe its protocol. */
public final class Driver {
  private final Locks locks;
  private final Map<String, Actor> actors = new HashMap<>();

  private Driver(Step open) {
    locks = openLocks(open);
    for (String number : open.list("actors")) {
      actors.put(number, Actor.start(locks));
    }
  }

  public static void main(String[] args) throws Exception {
    BufferedReader input = new BufferedReader(new InputStreamReader(System.in, UTF_8));
    Driver scenario = null;
    for (String line = input.readLine(); line != null; line = input.readLine()) {
      Step step = Step.parse(line);
      Map<String, String> facts = new HashMap<>();
      if (step.op().equals("open")) {
        scenario = new Driver(step);
      } else {
        scenario.handle(step, facts);
      }
      System.out.println(facts.entrySet().stream()
          .map(fact -> quote(fact.getKey()) + ":" + quote(fact.getValue()))
          .collect(Collectors.joining(",", "{", "}")));
    }
    System.exit(0); // The actors may still be waiting.
  }

  private static Locks openLocks(Step open) {
    if (!open.has("directory")) {
      return open.has("keepValues") ? FakeLocks.keepingValues() : new FakeLocks();
    }
    Path keys = Path.of(open.text("directory"), "keys");
    return open.has("keepValues") ? Locks.keepingValues(keys) : Locks.in(keys);
  }

  private static String quote(String text) {
    return '"' + text.replace("\\", "\\\\").replace("\"", "\\\"").replace("\n", "\\n") + '"';
  }

  private void handle(Step step, Map<String, String> facts) throws InterruptedException {
    switch (step.op()) {
      case "report" -> report(step, facts);
      case "close" -> close();
      case "revoke" -> ((FakeLocks) locks).revoke(step.name());
      case "cancel" -> actors.get(step.text("actor")).cancel();
      default -> actors.get(step.text("actor")).submit(step);
    }
  }

  private void report(Step step, Map<String, String> facts) {
    actors.forEach((number, actor) -> actor.report(number, facts));
    if (locks instanceof FakeLocks fake) {
      for (String key : step.list("keys")) {
        facts.put("waiters " + key, Integer.toString(FakeQueues.countWaiters(fake, key)));
      }
    }
  }

  private void close() throws InterruptedException {
    actors.values().forEach(Actor::close);
    for (Actor actor : actors.values()) {
      actor.join();
    }
  }
}
