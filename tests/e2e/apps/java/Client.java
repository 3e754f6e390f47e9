import static java.nio.charset.StandardCharsets.UTF_8;

import io.github.lockfs.HeldLock;
import io.github.lockfs.LockException;
import io.github.lockfs.Locks;
import io.github.lockfs.Options;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HexFormat;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.regex.MatchResult;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/**
 * A program for the Go tests: Client COMMAND DIR ARGUMENT...; see languages_test.go. It also has
 * these commands:
 *
 * <pre>
 * exchange DIR KEY HEX   prints the key's value in hexadecimal, and replaces it
 * announce DIR KEY TEXT  leads with the value TEXT, and prints "leader TOKEN" for each term
 * </pre>
 */
public final class Client {
  private static final Pattern KEY = Pattern.compile("\"key\": \"((?:[^\"\\\\]|\\\\.)*)\"");
  private static final Pattern UNICODE_ESCAPE = Pattern.compile("\\\\u(....)");

  private final Locks locks;

  private Client(Locks locks) {
    this.locks = locks;
  }

  public static void main(String[] args) throws Exception {
    Path directory = Path.of(args[1]);
    Locks locks = directory.endsWith("kept") ? Locks.keepingValues(directory) : Locks.in(directory);
    try {
      Client client = new Client(locks);
      client.setUpDirectory(args[0].equals("lock") && args[3].equals("0"));
      System.out.println("ready");
      client.run(args[0], List.of(args).subList(2, args.length));
    } catch (LockException e) {
      System.out.println(Support.errorName(e) + ": " + e.getMessage());
      System.exit(1);
    }
  }

  /**
   * The other packages do this when they open the directory, and this one at its first lock. A
   * try-lock has a time limit, which a JVM that is still loading classes can exceed on a very busy
   * machine, so we use one only if the command must not wait.
   */
  private void setUpDirectory(boolean mustNotWait) throws InterruptedException {
    Options options = mustNotWait ? Options.DEFAULT.withTimeout(Duration.ZERO) : Options.DEFAULT;
    locks.lock("first-of-" + ProcessHandle.current().pid(), options).close();
  }

  private void run(String command, List<String> args) throws Exception {
    switch (command) {
      case "lock" -> lock(args.get(0), args.get(1), Path.of(args.get(2)), Path.of(args.get(3)));
      case "lead" -> lead(args.get(0));
      case "yield" -> yieldWhenWanted(args.get(0), Long.parseLong(args.get(1)));
      case "contend" -> contend(Path.of(args.get(0)), Path.of(args.get(1)), args.get(2));
      case "exchange" -> exchange(args.get(0), args.get(1));
      case "announce" -> announce(args.get(0), args.get(1));
      default -> throw new IllegalArgumentException("unknown command " + command);
    }
  }

  private void lock(String key, String seconds, Path start, Path end) throws Exception {
    Options options = Options.DEFAULT;
    if (!seconds.equals("inf")) {
      long milliseconds = Math.round(Double.parseDouble(seconds) * 1000);
      options = options.withTimeout(Duration.ofMillis(milliseconds));
    }
    while (!Files.exists(start)) {
      Thread.sleep(10);
    }
    try (HeldLock lock = locks.lock(key, options)) {
      System.out.println("held");
      while (!Files.exists(end) && !lock.isLost()) {
        Thread.sleep(10);
      }
    }
    System.out.println("released");
  }

  private void lead(String key) throws InterruptedException {
    locks.lead(key, lock -> {
      System.out.println("leader");
      try {
        Thread.sleep(Long.MAX_VALUE);
      } finally {
        System.out.println("deposed");
      }
    });
  }

  private void announce(String key, String text) throws InterruptedException {
    locks.lead(key, lock -> {
      lock.setValue(text.getBytes(UTF_8));
      System.out.println("leader " + lock.token());
      Thread.sleep(Long.MAX_VALUE);
    });
  }

  private void yieldWhenWanted(String key, long ttlSeconds) throws Exception {
    Options options = Options.DEFAULT.asShared();
    if (ttlSeconds > 0) {
      options = options.withTtl(Duration.ofSeconds(ttlSeconds));
    }
    try (HeldLock lock = locks.lock(key, options)) {
      System.out.println("held");
      lock.wanted().toCompletableFuture().get();
    }
    System.out.println("released");
  }

  private void exchange(String key, String hex) throws InterruptedException {
    try (HeldLock lock = locks.lock(key, Options.DEFAULT)) {
      System.out.println(HexFormat.of().formatHex(lock.value()));
      lock.setValue(HexFormat.of().parseHex(hex));
    }
  }

  private void contend(Path vectors, Path logs, String rounds) throws Exception {
    List<Callable<Void>> contenders = new ArrayList<>();
    for (String key : readKeys(vectors)) {
      Path log = logs.resolve(Integer.toString(contenders.size()));
      contenders.add(() -> {
        for (int round = 0; round < Integer.parseInt(rounds); round++) {
          recordToken(key, log);
        }
        return null;
      });
    }
    ExecutorService threads = Executors.newCachedThreadPool();
    try {
      for (Future<Void> result : threads.invokeAll(contenders)) {
        result.get();
      }
    } finally {
      threads.shutdown();
    }
  }

  private void recordToken(String key, Path log) throws InterruptedException {
    try (HeldLock lock = locks.lock(key, Options.DEFAULT)) {
      Support.appendLine(log, Long.toString(lock.token()));
      Thread.sleep(2);
      Support.appendLine(log, Long.toString(lock.token()));
    }
  }

  /** The JDK has no JSON parser, but JSON's other escapes are also Java's. */
  private static List<String> readKeys(Path vectors) throws IOException {
    return KEY.matcher(Files.readString(vectors)).results()
        .map(key -> UNICODE_ESCAPE.matcher(key.group(1)).replaceAll(Client::unescape))
        .map(String::translateEscapes)
        .toList();
  }

  private static String unescape(MatchResult escape) {
    return Matcher.quoteReplacement(Character.toString(Integer.parseInt(escape.group(1), 16)));
  }
}
