package io.github.lockfs;

import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Future;
import java.util.concurrent.atomic.AtomicInteger;

/** A request on a mount. It decides which failures get another attempt. Nothing here blocks. */
final class MountedAcquisition extends Acquisition {
  /** The daemon answers a try-lock within 5 s even in a partition, but not if it is frozen. */
  private static final Duration MAX_TRY_LOCK_TIME = Duration.ofSeconds(15);

  /** The daemon enforces a timeout itself. This is how long we wait for it to say so. */
  private static final Duration MAX_TIMEOUT_DELAY = Duration.ofMillis(150);

  /** The limit for errors that more attempts might never get past. */
  private static final int MAX_SURPRISES = 3;

  private final Directory directory;
  private final Path path;
  private final Request request;
  private final boolean isTryLock;
  private final long startedAt = System.nanoTime();
  private final AtomicInteger surprises = new AtomicInteger();
  private final Admission.Ticket ticket;

  // The monitor guards these.
  private boolean isSettled;
  private LockFile file;
  private Future<?> timer;

  private MountedAcquisition(Directory directory, Request request) {
    this.directory = directory;
    this.path = directory.path().resolve(request.name());
    this.request = request;
    this.isTryLock = request.options().isTryLock();
    this.ticket = new Admission.Ticket(request.options(), this::attempt);
  }

  static Acquisition start(Directory directory, Request request) {
    MountedAcquisition acquisition = new MountedAcquisition(directory, request);
    if (acquisition.isTryLock) {
      acquisition.attempt();
    } else {
      Admission.enter(acquisition.path, acquisition.ticket);
    }
    if (request.options().timeout().isPresent()) {
      acquisition.startTimer();
    }
    return acquisition;
  }

  @Override
  CompletableFuture<Void> withdraw() {
    settle();
    LockFile latest;
    synchronized (this) {
      latest = file;
    }
    return latest == null ? CompletableFuture.completedFuture(null) : latest.release();
  }

  private synchronized void startTimer() {
    if (isSettled) {
      return;
    }
    if (isTryLock) {
      timer = Threads.schedule(MAX_TRY_LOCK_TIME, this::giveUpOnDaemon);
    } else {
      timer = Threads.schedule(timeLeft().orElseThrow().plus(MAX_TIMEOUT_DELAY), this::timeOut);
    }
  }

  /** Ends the attempts. It returns true only once, to the caller that may complete the result. */
  private boolean settle() {
    synchronized (this) {
      if (isSettled) {
        return false;
      }
      isSettled = true;
      if (timer != null) {
        timer.cancel(false);
      }
    }
    if (!isTryLock) {
      Admission.leave(path, ticket);
    }
    return true;
  }

  private synchronized boolean isSettled() {
    return isSettled;
  }

  private void attempt() {
    if (!isSettled()) {
      Preparation.whenDone(directory, this::open);
    }
  }

  private void open(Preparation preparation) {
    if (preparation.failure() != null) {
      handleDirectoryFailure(preparation);
      return;
    }
    long openedAt = System.nanoTime();
    LockFile attempt = new LockFile(preparation.feed(), path, request);
    CompletableFuture<Void> granted;
    synchronized (this) {
      if (isSettled) {
        return;
      }
      file = attempt;
      granted = attempt.lock(this::timeLeft);
    }
    granted.whenComplete(
        (nothing, failure) -> {
          if (failure == null) {
            if (settle()) {
              result.complete(attempt);
            }
            return;
          }
          attempt.release();
          if (attempt.wasReportedLost() && hasOutlivedTtl(openedAt, failure, preparation.feed())) {
            fail(new LockLostException(path + ": the TTL was too short; pass a longer one"));
          } else if (!isSettled()) {
            handleFailure(preparation, failure);
          }
        });
  }

  private Optional<Duration> timeLeft() {
    if (isTryLock) {
      return Optional.of(Duration.ZERO);
    }
    long elapsed = System.nanoTime() - startedAt;
    Optional<Duration> timeout = request.options().timeout();
    return timeout.map(limit -> Duration.ofNanos(Math.max(limit.toNanos() - elapsed, 1)));
  }

  private boolean hasOutlivedTtl(long openedAt, Throwable failure, Feed feed) {
    Duration age = Duration.ofNanos(System.nanoTime() - openedAt);
    boolean mayHaveExpired = request.options().ttl().filter(t -> age.compareTo(t) >= 0).isPresent();
    return mayHaveExpired && Errno.of(failure) == Errno.EIO && feed.hasLease();
  }

  private void handleDirectoryFailure(Preparation preparation) {
    Throwable failure = preparation.failure();
    Errno errno = Errno.of(failure);
    if (errno == Errno.EIO && !isTryLock) {
      Threads.schedule(Threads.OUTAGE_PAUSE, this::attempt);
    } else if (errno == Errno.ENOLCK && preparation.feed() != null) {
      explainRefusal(preparation.feed(), failure);
    } else if (errno == Errno.ESTALE && mayRetry()) {
      attempt();
    } else {
      fail(Failures.ofDirectory(directory.path().toString(), failure));
    }
  }

  private void handleFailure(Preparation preparation, Throwable failure) {
    Feed feed = preparation.feed();
    switch (Errno.of(failure)) {
      case ETIMEDOUT -> timeOut();
      case EAGAIN -> refuseTryLock(feed, failure);
      case ENOLCK -> explainRefusal(feed, failure);
      case ESTALE -> {
        // Another holder has come and gone, and its release has deleted the file.
        if (!isTryLock || mayRetry()) {
          attempt();
        } else {
          failWith(Errno.EAGAIN.exception());
        }
      }
      case EIO -> {
        if (isTryLock) {
          failWith(failure);
        } else {
          Threads.schedule(Threads.OUTAGE_PAUSE, this::attempt); // A request outlasts a partition.
        }
      }
      case ENXIO -> {
        feed.retire(); // The daemon does not know this feed.
        prepareAgain(preparation, failure);
      }
      case EACCES -> explainDenial(feed, failure);
      case ENOENT, EINVAL -> prepareAgain(preparation, failure);
      default -> failWith(failure);
    }
  }

  /** The mount or the directory is gone, or another daemon serves it. */
  private void prepareAgain(Preparation preparation, Throwable failure) {
    preparation.forget();
    if (mayRetry()) {
      attempt();
    } else {
      failWith(failure);
    }
  }

  private boolean mayRetry() {
    return surprises.incrementAndGet() < MAX_SURPRISES;
  }

  /** A try-lock is also refused for lack of a lease. */
  private void refuseTryLock(Feed feed, Throwable refusal) {
    if (feed.hasLease()) {
      failWith(refusal);
      return;
    }
    Threads.FileCall<Throwable> check =
        () -> {
          directory.checkLease();
          return refusal;
        };
    Threads.call(feed.values, check).exceptionally(outage -> outage).thenAccept(this::failWith);
  }

  private void explainDenial(Feed feed, Throwable denial) {
    Threads.FileCall<Throwable> explain = () -> Refusals.explain(path, Errno.EACCES.exception());
    Threads.call(feed.values, explain).exceptionally(e -> denial).thenAccept(this::failWith);
  }

  private void explainRefusal(Feed feed, Throwable refusal) {
    if (!settle()) {
      return;
    }
    feed.askIfDraining()
        .thenApply(isDraining -> Failures.ofRefusal(path.toString(), isDraining, refusal))
        .thenAccept(result::completeExceptionally);
  }

  private void timeOut() {
    if (!settle()) {
      return;
    }
    CompletableFuture<List<String>> obstacles = Obstacles.find(path, request.options().isShared());
    withdraw();
    obstacles
        .thenApply(texts -> Obstacles.timeout(path.toString(), texts))
        .thenAccept(result::completeExceptionally);
  }

  private void giveUpOnDaemon() {
    String problem = ": the daemon does not answer; see lockfs status, and try again";
    fail(new DisconnectedException(path + problem));
  }

  private void failWith(Throwable failure) {
    fail(Failures.ofRequest(path.toString(), failure));
  }

  private void fail(LockException exception) {
    if (settle()) {
      withdraw();
      result.completeExceptionally(exception);
    }
  }
}
