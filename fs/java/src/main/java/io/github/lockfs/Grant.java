package io.github.lockfs;

import java.time.Duration;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.locks.ReentrantLock;

/** The rules of a {@link HeldLock}, which are the same on a mount and in the stand-in. */
abstract class Grant implements HeldLock {
  final Request request;
  private final String path;

  private final CompletableFuture<String> loss = new CompletableFuture<>();

  /** Completes with the loss, or earlier for a leader that is deposed but still has its lock. */
  private final CompletableFuture<String> reasonToStop = new CompletableFuture<>();

  private final Signal lost = new Signal();
  private final Signal wanted = new Signal();

  private volatile long token;
  private volatile byte[] value = new byte[0];
  private volatile boolean isValid;
  private volatile boolean hasFailedWork;

  /** Allows one call at a time. A monitor would pin a virtual thread before Java 24. */
  private final ReentrantLock turn = new ReentrantLock();

  private boolean isClosed;

  /** Ends the wait of the call that has the turn. */
  private volatile CompletableFuture<Void> currentCall = new CompletableFuture<>();

  Grant(String path, Request request) {
    this.path = path;
    this.request = request;
  }

  /** Starts to store a value. If that fails because of a loss, the loss must be noted first. */
  abstract CompletableFuture<Void> commit(byte[] newValue);

  /** Starts a renewal, under the same rule. */
  abstract CompletableFuture<Void> restartTtl(Duration ttl);

  /**
   * Starts the release, which marks the value if {@link #isMarkDue}. Its future never fails, and
   * completes after any loss has been noted.
   */
  abstract CompletableFuture<Void> release();

  @Override
  public long token() {
    return token;
  }

  @Override
  public byte[] value() {
    return value.clone();
  }

  @Override
  public boolean isValid() {
    return isValid;
  }

  @Override
  public void setValue(byte[] newValue) {
    byte[] copy = newValue.clone();
    turn.lock();
    try {
      throwIfClosed();
      if (loss.isDone()) {
        throw lostException();
      }
      if (request.options().isShared()) {
        throw new IllegalStateException(
            path + ": a shared lock cannot set the value; take an exclusive lock");
      }
      awaitCall(commit(copy));
      value = copy;
      isValid = true;
    } finally {
      turn.unlock();
    }
  }

  @Override
  public void renew() {
    renew(requestedTtl());
  }

  @Override
  public void renew(Duration ttl) {
    Options.checkTtl(ttl);
    requestedTtl();
    turn.lock();
    try {
      throwIfClosed();
      throwIfLost();
      awaitCall(restartTtl(ttl));
    } finally {
      turn.unlock();
    }
  }

  @Override
  public boolean isLost() {
    return loss.isDone() || reasonToStop.isDone();
  }

  @Override
  public CompletionStage<Void> lost() {
    return lost.stage();
  }

  @Override
  public CompletionStage<Void> wanted() {
    return wanted.stage();
  }

  @Override
  public void close() {
    if (closeQuietly()) {
      throwIfLost();
    }
  }

  @Override
  public String toString() {
    return "HeldLock[" + path + ", token=" + token + "]";
  }

  /** Releases the lock, and returns false if it was closed already. */
  final boolean closeQuietly() {
    turn.lock();
    try {
      if (isClosed) {
        return false;
      }
      isClosed = true;
      Waits.join(release());
      return true;
    } finally {
      turn.unlock();
    }
  }

  final void noteGrant(long newToken, byte[] newValue, boolean newIsValid) {
    token = request.options().isShared() ? 0 : newToken; // The daemon also has one for a reader.
    value = newValue;
    isValid = newIsValid;
  }

  /** Makes the coming release an abnormal end. */
  final void noteFailedWork() {
    hasFailedWork = true;
  }

  final boolean isMarkDue() {
    return hasFailedWork && request.marksOnError();
  }

  final void noteWanted() {
    wanted.set();
  }

  /** Tells the holder of a loss. The cause is empty if it is not known. */
  final void noteLoss(String cause) {
    String reason = cause.isEmpty() ? "the lock was lost" : "the lock was lost: " + cause;
    loss.complete(reason);
    depose(reason);
    currentCall.cancel(false);
  }

  /** Tells the holder to stop. */
  final void depose(String reason) {
    reasonToStop.complete(reason);
    lost.set();
    wanted.set();
  }

  final CompletableFuture<String> reasonToStop() {
    return reasonToStop;
  }

  final void throwIfLost() {
    if (isLost()) {
      throw lostException();
    }
  }

  /** Waits until a call has ended, or the lock is lost. */
  private void awaitCall(CompletableFuture<Void> call) {
    currentCall = call.copy();
    if (loss.isDone() && !call.isDone()) {
      throw lostException();
    }
    Throwable failure = Waits.join(currentCall.handle((nothing, e) -> e));
    if (failure == null) {
      return;
    }
    throw loss.isDone() ? lostException() : Failures.ofRequest(path, failure);
  }

  private LockLostException lostException() {
    if (loss.isDone()) {
      return new LockLostException(path + ": " + loss.join() + "; check the work done under it");
    }
    return new LockLostException(path + ": " + reasonToStop.join() + "; the leader must stop");
  }

  private Duration requestedTtl() {
    String problem = ": cannot renew a lock without a TTL; pass one when you take the lock";
    return request.options().ttl().orElseThrow(() -> new IllegalStateException(path + problem));
  }

  private void throwIfClosed() {
    if (isClosed) {
      throw new IllegalStateException(path + ": the lock was released; use it before you close it");
    }
  }
}
