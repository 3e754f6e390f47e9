package io.github.lockfs;

import java.time.Duration;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.locks.Lock;

/** The calls that work alike on a mount and in the stand-in. */
abstract class AbstractLocks implements Locks {
  /** Starts a request without blocking. */
  abstract Acquisition start(Request request);

  /** Returns an object that is equal for all instances that have the same keys. */
  abstract Object scope();

  @Override
  public HeldLock lock(String key, Duration timeout) throws InterruptedException {
    return lock(key, Options.DEFAULT.withTimeout(timeout));
  }

  @Override
  public HeldLock lock(String key, Options options) throws InterruptedException {
    Request request = Request.ofThisThread(Keys.name(key), options);
    Threads.throwIfInterrupted();
    return start(request).await();
  }

  @Override
  public Optional<HeldLock> tryLock(String key) {
    Options options = Options.DEFAULT.withTimeout(Duration.ZERO);
    try {
      return Optional.of(lockUninterruptibly(key, options));
    } catch (LockBusyException e) {
      return Optional.empty();
    }
  }

  @Override
  public CompletableFuture<HeldLock> lockAsync(String key, Options options) {
    return start(Request.ofNoThread(Keys.name(key), options)).toFuture();
  }

  @Override
  public Lock asLock(String key) {
    Keys.name(key); // Refuse a bad key here, and not at its first use.
    return new ThreadLock(this, key);
  }

  @Override
  public <E extends Exception> void lead(String key, Work<E> work) throws E, InterruptedException {
    new Campaign<>(this, Request.ofLeader(Keys.name(key), Options.DEFAULT), work).run();
  }

  @Override
  public <E extends Exception> void lead(String key, Duration ttl, Work<E> work)
      throws E, InterruptedException {
    Options options = Options.DEFAULT.withTtl(ttl);
    new Campaign<>(this, Request.ofLeader(Keys.name(key), options), work).run();
  }

  final HeldLock lockUninterruptibly(String key, Options options) {
    return start(Request.ofThisThread(Keys.name(key), options)).awaitUninterruptibly();
  }
}
