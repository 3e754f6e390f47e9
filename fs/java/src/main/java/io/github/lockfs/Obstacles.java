package io.github.lockfs;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.IOException;
import java.io.InputStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.concurrent.Semaphore;

/** Makes the exception of a timeout say which locks were in the way. */
final class Obstacles {
  static final String OTHER_WAITERS = "other requests are waiting for it";

  /** How long a timeout may be delayed. */
  private static final Duration MAX_INQUIRY_TIME = Duration.ofMillis(100);

  /** The rest of a crowd of timeouts goes without an explanation. */
  private static final int MAX_INQUIRIES = 8;

  private static final int MAX_NAMED_LOCKS = 3;
  private static final int MAX_STATUS_SIZE = 1024 * 1024;

  private static final Semaphore INQUIRIES = new Semaphore(MAX_INQUIRIES);
  private static final Executor POOL = Threads.newPool("lockfs-status", MAX_INQUIRIES);

  // The modes that keep a request out, on the key itself or on a directory above it.
  private static final Set<String> BLOCK_EXCLUSIVE = Set.of("CR", "CW", "PR", "PW", "EX");
  private static final Set<String> BLOCK_SHARED = Set.of("CW", "PW", "EX");
  private static final Set<String> BLOCK_EXCLUSIVE_BELOW = Set.of("PR", "PW", "EX");
  private static final Set<String> BLOCK_SHARED_BELOW = Set.of("EX");

  private Obstacles() {}

  /** Describes what keeps a request out, or nothing if that takes too long. It never fails. */
  static CompletableFuture<List<String>> find(Path key, boolean isShared) {
    if (!INQUIRIES.tryAcquire()) {
      return CompletableFuture.completedFuture(List.of());
    }
    CompletableFuture<List<String>> found = Threads.call(POOL, () -> inquire(key, isShared));
    found.whenComplete((texts, failure) -> INQUIRIES.release());
    return Threads.within(MAX_INQUIRY_TIME, found, List.of());
  }

  static LockTimeoutException timeout(String path, List<String> obstacles) {
    List<String> parts = new ArrayList<>();
    parts.add(path + ": timed out waiting for the lock");
    obstacles.stream().limit(MAX_NAMED_LOCKS).forEach(parts::add);
    if (obstacles.size() > MAX_NAMED_LOCKS) {
      parts.add("and " + (obstacles.size() - MAX_NAMED_LOCKS) + " more");
    }
    parts.add("see lockfs why, or wait longer");
    return new LockTimeoutException(String.join("; ", parts));
  }

  /** Takes the lines of a key's status. */
  static List<String> describe(List<Line> status, boolean isShared) {
    Set<String> onKey = isShared ? BLOCK_SHARED : BLOCK_EXCLUSIVE;
    Set<String> above = isShared ? BLOCK_SHARED_BELOW : BLOCK_EXCLUSIVE_BELOW;
    List<String> texts = new ArrayList<>();
    boolean hasWaiters = false;
    for (Line line : status) {
      if (line.kind().equals("file")) {
        hasWaiters = line.number("waiters") > 0;
      } else if (line.kind().equals("held") && onKey.contains(line.text("mode"))) {
        texts.add("it" + describeHolder(line));
      } else if (line.kind().equals("above") && above.contains(line.text("mode"))) {
        texts.add("the directory " + line.text("path") + describeHolder(line));
      }
    }
    return texts.isEmpty() && hasWaiters ? List.of(OTHER_WAITERS) : texts;
  }

  private static List<String> inquire(Path key, boolean isShared) throws IOException {
    try {
      return describe(readStatus(key), isShared);
    } catch (IOException e) {
      if (Errno.of(e) != Errno.ENOENT && Errno.of(e) != Errno.ESTALE) {
        throw e;
      }
    }
    // The key's file has gone with the request, so only a directory can have been in the way.
    String defaultPath = " path=" + Line.escape(key.getParent().toString().getBytes(UTF_8));
    List<Line> above = new ArrayList<>();
    for (Line line : readStatus(key.resolveSibling(".lock"))) {
      if (line.kind().equals("held") || line.kind().equals("above")) {
        above.add(new Line("above", line.fields() + defaultPath));
      }
    }
    return describe(above, isShared);
  }

  private static List<Line> readStatus(Path file) throws IOException {
    Path alias = file.resolveSibling(file.getFileName() + "@nl,status");
    try (InputStream in = Files.newInputStream(alias)) {
      byte[] text = in.readNBytes(MAX_STATUS_SIZE);
      return Line.parseAll(text, text.length);
    }
  }

  private static String describeHolder(Line lock) {
    String process = lock.text("host") + ":" + lock.number("pid") + "/" + lock.text("comm");
    return " is held in " + lock.text("mode") + " by " + process;
  }
}
