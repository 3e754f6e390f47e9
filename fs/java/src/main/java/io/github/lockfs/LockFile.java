package io.github.lockfs;

import static java.nio.file.StandardOpenOption.READ;
import static java.nio.file.StandardOpenOption.TRUNCATE_EXISTING;
import static java.nio.file.StandardOpenOption.WRITE;

import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.channels.FileChannel;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.atomic.AtomicReference;
import java.util.concurrent.locks.LockSupport;
import java.util.function.Supplier;

/**
 * The open file of one attempt at a request, and then of its lock. The open does not wait for the
 * lock. The methods whose names start with "receive" take the feed's news, and never block.
 */
final class LockFile extends Grant {
  /** A file call can meet with a loss just before the feed reports it, with its cause. */
  private static final Duration MAX_CAUSE_DELAY = Duration.ofMillis(250);

  private static final Duration BUSY_ALIAS_PAUSE = Duration.ofMillis(2);
  private static final int MAX_BUSY_ALIAS_ATTEMPTS = 2500;
  private static final int READ_SIZE = 16 * 1024;

  private final Feed feed;
  private final Path path;
  private final AtomicReference<Phase> phase = new AtomicReference<>(Phase.QUEUED);
  private final CompletableFuture<Void> granted = new CompletableFuture<>();
  private final CompletableFuture<String> reportedLoss = new CompletableFuture<>();

  /** Completes when the file is closed, or it is clear that the daemon does not answer. */
  private final CompletableFuture<Void> ended = new CompletableFuture<>();

  private volatile long tag;
  private volatile FileChannel channel;
  private volatile boolean hasFailedCommit;
  private volatile Conversion conversion = new Conversion(0, new CompletableFuture<>());

  /** Whether the daemon marks the value invalid if the file is closed without a release. */
  private volatile boolean marksAtClose;

  /**
   * Completes when the latest call on the channel has returned. Calls take turns, because closing a
   * channel that is in use would block the thread that closes all others. The monitor guards it.
   */
  private CompletableFuture<?> lastCall;

  private final CompletableFuture<Void> opened = new CompletableFuture<>();

  LockFile(Feed feed, Path path, Request request) {
    super(path.toString(), request);
    this.feed = feed;
    this.path = path;
    this.lastCall = opened;
  }

  /**
   * Starts the request. The caller must release the file, whatever the outcome.
   *
   * @param timeLeft is asked just before the open
   * @return a future that completes once the lock is held, and its value is known
   */
  CompletableFuture<Void> lock(Supplier<Optional<Duration>> timeLeft) {
    tag = feed.join(this);
    Threads.call(feed.opens, () -> open(timeLeft.get()))
        .whenComplete(
            (file, failure) -> {
              channel = file;
              if (failure != null) {
                receiveFailure(failure);
              }
              opened.complete(null);
            });
    return granted;
  }

  /** Tells whether the daemon has granted the lock, and then taken it back. */
  boolean wasReportedLost() {
    return reportedLoss.isDone();
  }

  @Override
  CompletableFuture<Void> commit(byte[] value) {
    return inTurn(() -> checkIfFailed(Threads.call(feed.values, () -> write(value))));
  }

  @Override
  CompletableFuture<Void> restartTtl(Duration ttl) {
    return convert(",ttl=" + spell(ttl) + (marksAtClose ? ",ivclose" : ""));
  }

  @Override
  CompletableFuture<Void> release() {
    Phase before = phase.getAndSet(Phase.CLOSING);
    if (before != Phase.CLOSING) {
      boolean wasHeld = before == Phase.HELD;
      inTurn(() -> closeFile(wasHeld))
          .whenComplete(
              (nothing, failure) -> {
                feed.leave(tag);
                ended.complete(null);
              });
    }
    return ended;
  }

  /**
   * Has the value marked invalid if the JVM exits before the holder releases the lock. The holder
   * can still do so, because another shutdown hook may be waiting for it. This method blocks.
   */
  void prepareForExit() {
    if (phase.get() != Phase.HELD) {
      return; // A later grant sees that the JVM is exiting.
    }
    try {
      Waits.join(granted);
      callIfHeld(this::markAtClose);
    } catch (CompletionException | LockException e) {
      // The lock was lost meanwhile.
    }
  }

  /** Returns false unless the request was waiting until now. */
  boolean leaveQueue() {
    return phase.compareAndSet(Phase.QUEUED, Phase.HELD);
  }

  void receiveGrant(Line line) {
    // The line can arrive before the open returns, and the open can still fail.
    CompletableFuture<byte[]> value =
        line.number("size") == 0
            ? opened.thenApply(nothing -> new byte[0])
            : inTurn(() -> Threads.call(feed.values, this::read));
    if (feed.isJvmExiting()) {
      value = value.thenCompose(bytes -> markAtClose().thenApply(nothing -> bytes));
    }
    value.whenComplete(
        (bytes, failure) -> {
          if (failure != null) {
            receiveFailure(failure);
            return;
          }
          noteGrant(line.number("token"), bytes, line.number("valid") == 1);
          granted.complete(null);
        });
  }

  void receiveFailure(Throwable failure) {
    granted.completeExceptionally(failure);
  }

  void receiveConversion(Line line) {
    Conversion latest = conversion;
    if (line.number("id") != latest.id()) {
      return;
    }
    if (line.number("errno") == 0) {
      latest.outcome().complete(null);
    } else {
      latest.outcome().completeExceptionally(Errno.exception(line.number("errno")));
    }
  }

  void receiveLoss(String cause) {
    reportedLoss.complete(cause);
    loseUnlessClosing(cause);
    receiveFailure(Errno.EIO.exception());
  }

  /** The lease has run out. A request keeps waiting, because it has nothing to lose. */
  void receiveSilence() {
    if (phase.get() != Phase.QUEUED && !ended.isDone()) {
      noteLoss("the daemon does not answer, or cannot reach its cluster");
      receiveFailure(Errno.EIO.exception());
      ended.complete(null);
    }
  }

  void receiveFeedEnd(Throwable failure) {
    boolean hasExited = failure instanceof IOException;
    String cause = hasExited ? "the daemon has exited" : "it cannot be watched: " + failure;
    receiveFailure(failure);
    reportedLoss.complete(cause);
    loseUnlessClosing(cause);
  }

  void deposeIfLeader(String reason) {
    if (request.isLeader() && phase.get() == Phase.HELD) {
      depose(reason);
    }
  }

  /** From the start of a release on, the outcome of close(2) decides. */
  private void loseUnlessClosing(String cause) {
    if (phase.get() != Phase.CLOSING) {
      noteLoss(cause);
    }
  }

  private CompletableFuture<Void> markAtClose() {
    if (request.options().isShared() || marksAtClose) {
      return CompletableFuture.completedFuture(null);
    }
    marksAtClose = true;
    // The outcome is never reported if the request is withdrawn meanwhile.
    return convert(",ivclose").acceptEither(ended, nothing -> {});
  }

  /** Converts the lock to the mode that it has, which changes only its options. */
  private CompletableFuture<Void> convert(String options) {
    Path alias = nextConversion(options);
    CompletableFuture<Void> outcome = conversion.outcome();
    return inTurn(() -> checkIfFailed(Threads.call(feed.renewals, () -> touch(alias))))
        .thenCompose(nothing -> outcome);
  }

  private Path nextConversion(String options) {
    int id = conversion.id() % Integer.MAX_VALUE + 1;
    conversion = new Conversion(id, new CompletableFuture<>());
    return alias(mode() + ",convert=" + id + options);
  }

  private synchronized <T> CompletableFuture<T> inTurn(Supplier<CompletableFuture<T>> call) {
    CompletableFuture<T> result = lastCall.thenCompose(nothing -> call.get());
    lastCall = result.handle((value, failure) -> null);
    return result;
  }

  /** Opens read-only or read-write, but never with O_CREAT, so it fails on a bare mount point. */
  private FileChannel open(Optional<Duration> timeLeft) throws IOException {
    if (tag == 0 || phase.get() == Phase.CLOSING) {
      throw Errno.ENXIO.exception();
    }
    Optional<Duration> ttl = request.options().ttl();
    String options =
        mode()
            + ",create,async,background,nodlckwt,blocking,replace,checkclose,task="
            + request.task()
            + timeLeft.map(time -> ",wait=" + spell(time)).orElse("")
            + ttl.map(time -> ",ttl=" + spell(time)).orElse("");

    // These options make the next holder wait for us after a revocation or a shutdown.
    if (!request.isLeader()) {
      return openAlias(ttl.isPresent() ? options : options + ",notice");
    }
    if (ttl.isEmpty()) {
      return openAlias(options + ",grace=" + spell(Feed.LEADER_GRACE));
    }
    try {
      return openAlias(options + ",leader");
    } catch (IOException e) {
      if (Errno.of(e) != Errno.EINVAL && Errno.of(e) != Errno.OTHER) {
        throw e;
      }
      return openAlias(options + ",notice"); // for a daemon of version 0.11
    }
  }

  private FileChannel openAlias(String options) throws IOException {
    if (request.options().isShared()) {
      return FileChannel.open(alias(options), READ);
    }
    return FileChannel.open(alias(options), READ, WRITE);
  }

  /** Reads to the end, because the file's size may be from before the grant. */
  private byte[] read() throws IOException {
    if (channel == null) {
      throw Errno.ENXIO.exception(); // The open has failed, and has reported its own error.
    }
    ByteArrayOutputStream value = new ByteArrayOutputStream();
    byte[] buffer = new byte[READ_SIZE];
    while (true) {
      int length = channel.read(ByteBuffer.wrap(buffer), value.size());
      if (length <= 0) {
        return value.toByteArray();
      }
      value.write(buffer, 0, length);
    }
  }

  private Void write(byte[] value) throws IOException {
    try {
      if (value.length == 0) {
        clear();
        return null;
      }
      // With the option "replace", a write at offset 0 starts a new value.
      ByteBuffer rest = ByteBuffer.wrap(value);
      while (rest.hasRemaining()) {
        channel.write(rest, rest.position());
      }
      channel.force(false);
      return null;
    } catch (IOException e) {
      hasFailedCommit = true;
      throw e;
    }
  }

  /**
   * Commits an empty value through a second descriptor, because FileChannel.truncate does nothing
   * to a file that looks empty. There can be only one such descriptor, and a child process that is
   * starting may still have a copy of the previous one.
   */
  private void clear() throws IOException {
    for (int attempt = 1; ; attempt++) {
      try (FileChannel writer = FileChannel.open(alias("pw,held"), WRITE, TRUNCATE_EXISTING)) {
        writer.force(false);
        return;
      } catch (IOException e) {
        if (Errno.of(e) != Errno.EBUSY || attempt == MAX_BUSY_ALIAS_ATTEMPTS) {
          throw e;
        }
      }
      LockSupport.parkNanos(BUSY_ALIAS_PAUSE.toNanos());
    }
  }

  /** If a call fails, finds out whether the lock is lost before it passes the failure on. */
  private CompletableFuture<Void> checkIfFailed(CompletableFuture<Void> call) {
    return call.exceptionallyCompose(
        failure ->
            noteLossUnless(Threads.call(feed.closes, this::isHeld))
                .thenCompose(nothing -> CompletableFuture.failedFuture(failure)));
  }

  private CompletableFuture<Void> closeFile(boolean wasHeld) {
    if (channel == null) {
      return CompletableFuture.completedFuture(null);
    }
    return noteLossUnless(Threads.call(feed.closes, () -> closeChannel() || !wasHeld));
  }

  private CompletableFuture<Void> noteLossUnless(CompletableFuture<Boolean> check) {
    return check
        .exceptionally(failure -> false)
        .thenCompose(
            isIntact ->
                isIntact
                    ? CompletableFuture.completedFuture(null)
                    : Threads.within(MAX_CAUSE_DELAY, reportedLoss, "").thenAccept(this::noteLoss));
  }

  /** Returns whether the lock was intact until then. */
  private boolean closeChannel() {
    if (marksAtClose) {
      cancelMark();
    }
    // With the option "checkclose", close(2) fails after a loss, but also repeats the error of a
    // failed commit.
    boolean wasIntact = hasFailedCommit && isHeld();
    boolean wasOpen = channel.isOpen();
    try {
      channel.close();
      return wasOpen;
    } catch (IOException e) {
      return wasIntact;
    }
  }

  private void cancelMark() {
    try {
      touch(nextConversion(""));
    } catch (IOException e) {
      // The value is then marked, which errs on the safe side. The close reports any loss.
    }
  }

  /**
   * A read alone would also fail during a short outage, if the mount is linearizable. fsync(2)
   * alone would repeat the error of a failed commit.
   */
  private boolean isHeld() {
    try {
      channel.force(false);
      return true;
    } catch (IOException e) {
      return canRead();
    }
  }

  private boolean canRead() {
    try {
      channel.read(ByteBuffer.allocate(1), 0);
      return true;
    } catch (IOException e) {
      return false;
    }
  }

  private String mode() {
    return request.options().isShared() ? "pr" : "ex";
  }

  private Path alias(String options) {
    return path.resolveSibling(request.name() + "@" + options + ",feed=" + feed.id + ",tag=" + tag);
  }

  private static Void touch(Path alias) throws IOException {
    FileChannel.open(alias).close();
    return null;
  }

  /** Rounds up, so that a short wait does not become a try-lock. */
  private static String spell(Duration duration) {
    return duration.plusMillis(1).minusNanos(1).toMillis() + "ms";
  }

  private enum Phase {
    QUEUED,
    HELD,
    CLOSING
  }

  private record Conversion(int id, CompletableFuture<Void> outcome) {}
}
