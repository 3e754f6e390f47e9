package io.github.lockfs;

import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Future;
import java.util.concurrent.atomic.AtomicInteger;

/** A request on a mount. It decides which failures get another attempt. Nothing here blocks. */
final class MountedAcquisition extends Acquisition {
  /** The daemon enforces a timeout itself. This is how long we wait for it to say so. */
  private static final Duration MAX_TIMEOUT_DELAY = Duration.ofMillis(150);

  /** The limit for errors that more attempts might never get past. */
  private static final int MAX_SURPRISES = 3;

  private final Directory directory;
  private final String path;
  private final Request request;
  private final boolean isTryLock;
  private final long startedAt = System.nanoTime();
  private final AtomicInteger surprises = new AtomicInteger();
  private final Admission.Ticket ticket;

  // These change only under the monitor.
  private volatile boolean isSettled;
  private volatile ChannelLock lock;
  private Future<?> timer;

  private MountedAcquisition(Directory directory, Request request) {
    this.directory = directory;
    this.path = directory.path() + "/" + request.name();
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
    return acquisition;
  }

  @Override
  CompletableFuture<Void> withdraw() {
    settle();
    ChannelLock latest = lock; // It cannot change any more.
    return latest == null ? CompletableFuture.completedFuture(null) : latest.release();
  }

  @Override
  long nanosUntilOverdue() {
    Duration limit = isTryLock ? request.maxAnswerTime() : request.options().timeout().orElse(null);
    return limit == null ? Waits.FOREVER : limit.toNanos() - (System.nanoTime() - startedAt);
  }

  @Override
  synchronized void startTimer() {
    if (isSettled || request.options().timeout().isEmpty()) {
      return;
    }
    Duration timeLeft = Duration.ofNanos(Math.max(nanosUntilOverdue(), 0));
    if (isTryLock) {
      timer = Threads.schedule(timeLeft, this::giveUpOnDaemon);
    } else {
      timer = Threads.schedule(timeLeft.plus(MAX_TIMEOUT_DELAY), this::timeOut);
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

  private void attempt() {
    if (!isSettled) {
      Preparation.whenDone(directory, this::send);
    }
  }

  private void send(Preparation preparation) {
    if (preparation.failure() != null) {
      handleDirectoryFailure(preparation);
      return;
    }
    long sentAt = System.nanoTime();
    ChannelLock attempt;
    boolean isSent;
    synchronized (this) {
      if (isSettled) {
        return;
      }
      attempt = new ChannelLock(preparation.attachment(), path, request);
      long waitNanos = isTryLock ? 0 : Math.max(nanosUntilOverdue(), 1);
      isSent = attempt.send(directory.lifetimeOption(request), waitNanos);
      lock = isSent ? attempt : null;
    }
    if (!isSent) {
      prepareAgain(preparation, Errno.ENXIO.exception());
      return;
    }
    attempt.granted.whenComplete(
        (nothing, failure) -> {
          if (failure == null) {
            if (settle()) {
              result.complete(attempt);
            }
            return;
          }
          attempt.release();
          Feed feed = preparation.channel().feed;
          if (attempt.wasReportedLost() && hasOutlivedTtl(sentAt, failure, feed)) {
            fail(new LockLostException(path + ": the TTL was too short; pass a longer one"));
          } else if (!isSettled) {
            handleFailure(preparation, failure);
          }
        });
  }

  private boolean hasOutlivedTtl(long sentAt, Throwable failure, Feed feed) {
    Duration age = Duration.ofNanos(System.nanoTime() - sentAt);
    boolean mayHaveExpired = request.options().ttl().filter(t -> age.compareTo(t) >= 0).isPresent();
    return mayHaveExpired && Errno.of(failure) == Errno.EIO && feed.hasLease();
  }

  private void handleDirectoryFailure(Preparation preparation) {
    Throwable failure = preparation.failure();
    Errno errno = Errno.of(failure);
    Channel channel = preparation.channel();
    if (errno == Errno.EIO && !isTryLock) {
      Threads.schedule(Threads.OUTAGE_PAUSE, this::attempt);
    } else if (errno == Errno.ENOLCK && channel != null) {
      explainRefusal(channel, failure);
    } else if ((errno == Errno.ESTALE || errno == Errno.ENXIO) && mayRetry()) {
      attempt();
    } else {
      fail(Failures.ofDirectory(directory.path().toString(), failure));
    }
  }

  private void handleFailure(Preparation preparation, Throwable failure) {
    Channel channel = preparation.channel();
    switch (Errno.of(failure)) {
      case ETIMEDOUT -> timeOut();
      case EAGAIN -> refuseTryLock(channel, failure);
      case ENOLCK -> explainRefusal(channel, failure);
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
      case EACCES -> explainDenial(channel, failure);
      case ENOENT, EINVAL, ENXIO -> prepareAgain(preparation, failure);
      default -> failWith(failure);
    }
  }

  /** The mount or the directory is gone or has changed, or the channel has let go of it. */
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
  private void refuseTryLock(Channel channel, Throwable refusal) {
    if (channel.feed.hasLease()) {
      failWith(refusal);
      return;
    }
    Threads.FileCall<Throwable> check =
        () -> {
          directory.checkLease();
          return refusal;
        };
    Threads.call(channel.inquiries, check)
        .exceptionally(outage -> outage)
        .thenAccept(this::failWith);
  }

  private void explainDenial(Channel channel, Throwable denial) {
    Threads.FileCall<Throwable> explain = () -> Refusals.explain(file(), Errno.EACCES.exception());
    Threads.call(channel.inquiries, explain).exceptionally(e -> denial).thenAccept(this::failWith);
  }

  private void explainRefusal(Channel channel, Throwable refusal) {
    if (!settle()) {
      return;
    }
    channel.feed.askIfDraining()
        .thenApply(isDraining -> Failures.ofRefusal(path, isDraining, refusal))
        .thenAccept(result::completeExceptionally);
  }

  private void timeOut() {
    if (!settle()) {
      return;
    }
    boolean isShared = request.options().isShared();
    CompletableFuture<List<String>> obstacles = Obstacles.find(file(), isShared);
    withdraw();
    obstacles
        .thenApply(texts -> Obstacles.timeout(path, texts))
        .thenAccept(result::completeExceptionally);
  }

  private Path file() {
    return directory.path().resolve(request.name());
  }

  private void giveUpOnDaemon() {
    String problem = ": the daemon does not answer; see lockfs status, and try again";
    fail(new DisconnectedException(path + problem));
  }

  private void failWith(Throwable failure) {
    fail(Failures.ofRequest(path, failure));
  }

  private void fail(LockException exception) {
    if (settle()) {
      withdraw();
      result.completeExceptionally(exception);
    }
  }
}
