package io.github.lockfs;

import java.time.Duration;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.locks.Lock;
import java.util.function.Function;

/** The calls that work alike on a mount and in the stand-in. */
abstract class AbstractLocks implements Locks {
  private static final String ALL_FILES = "";
  private static final Holder NO_VALUE = Holder.ofValue(new byte[0]);

  /** Starts a request without blocking. */
  abstract Acquisition start(Request request);

  /**
   * Returns a publisher to which the caller must subscribe once, without blocking.
   *
   * @param name the only file that the listings must have, or empty for all
   */
  abstract Publisher follow(Subject subject, String name);

  /** Returns a member that has made no request yet. */
  abstract Member newMember(String name, byte[] value);

  /** Returns an object that is equal for all instances that have the same keys. */
  abstract Object scope();

  @Override
  public <T, E extends Exception> T withLock(String key, Duration timeout, Block<T, E> block)
      throws E, InterruptedException {
    return withLock(key, Options.DEFAULT.withTimeout(timeout), block);
  }

  @Override
  public <T, E extends Exception> T withLock(String key, Options options, Block<T, E> block)
      throws E, InterruptedException {
    Objects.requireNonNull(block);
    try (Grant lock = acquire(Request.ofThisThread(Keys.name(key), options))) {
      try {
        return block.run(lock);
      } catch (Throwable failure) {
        lock.noteFailedWork();
        throw failure;
      }
    }
  }

  @Override
  public HeldLock lock(String key, Duration timeout) throws InterruptedException {
    return lock(key, Options.DEFAULT.withTimeout(timeout));
  }

  @Override
  public HeldLock lock(String key, Options options) throws InterruptedException {
    return acquire(Request.ofThisThread(Keys.name(key), options));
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
    return AsyncRequest.futureOf(start(Request.ofNoThread(Keys.name(key), options)));
  }

  @Override
  public Lock asLock(String key) {
    Keys.name(key); // Refuse a bad key here, and not at its first use.
    return new ThreadLock(this, key);
  }

  @Override
  public <E extends Exception> void lead(String key, Work<E> work) throws E, InterruptedException {
    lead(key, Options.DEFAULT, work);
  }

  @Override
  public <E extends Exception> void lead(String key, Duration ttl, Work<E> work)
      throws E, InterruptedException {
    lead(key, Options.DEFAULT.withTtl(ttl), work);
  }

  @Override
  public <E extends Exception> void lead(String key, Options options, Work<E> work)
      throws E, InterruptedException {
    if (options.isShared() || options.timeout().isPresent()) {
      throw new IllegalArgumentException(
          "a leader's lock is exclusive and has no timeout; interrupt the caller to end its wait");
    }
    new Campaign<>(this, Request.ofLeader(Keys.name(key), options), work).run();
  }

  @Override
  public Follower<byte[]> watch(String key) {
    String name = Keys.name(key);
    String listedKey = Keys.ofFile(name);
    Function<Listing, Holder> select =
        all -> Objects.requireNonNullElse(all.get(listedKey), NO_VALUE);
    return follow(Subject.VALUES, name).subscribe(select, Holder::value);
  }

  @Override
  public Follower<Holder> observe(String key) {
    String name = Keys.name(key);
    String listedKey = Keys.ofFile(name);
    return follow(Subject.LEADER, name).subscribe(all -> all.get(listedKey), Function.identity());
  }

  @Override
  public Follower<Map<String, byte[]>> watchAll() {
    return follow(Subject.VALUES, ALL_FILES)
        .subscribe(Function.identity(), all -> all.asMap(Holder::value));
  }

  @Override
  public Follower<Map<String, Holder>> observeAll() {
    return follow(Subject.MEMBERS, ALL_FILES)
        .subscribe(Function.identity(), all -> all.asMap(Function.identity()));
  }

  @Override
  public Registration register(String key, byte[] value) {
    return register(key, value, Renewal.DEFAULT_TTL);
  }

  @Override
  public Registration register(String key, byte[] value, Duration ttl) {
    return startRenewal(key, value, ttl, null);
  }

  @Override
  public Registration register(String key, byte[] value, Callable<Boolean> check) {
    return register(key, value, Renewal.DEFAULT_TTL, check);
  }

  @Override
  public Registration register(String key, byte[] value, Duration ttl, Callable<Boolean> check) {
    return startRenewal(key, value, ttl, Objects.requireNonNull(check));
  }

  final Grant acquire(Request request) throws InterruptedException {
    Threads.throwIfInterrupted();
    return start(request).await();
  }

  final HeldLock lockUninterruptibly(String key, Options options) {
    return start(Request.ofThisThread(Keys.name(key), options)).awaitUninterruptibly();
  }

  private Registration startRenewal(
      String key, byte[] value, Duration ttl, Callable<Boolean> check) {
    Options.checkTtl(ttl);
    if (value.length == 0 || value.length > Member.MAX_VALUE_SIZE) {
      throw new IllegalArgumentException(
          "a member's value must have from 1 byte to 64 KiB, not " + value.length + " bytes");
    }
    return Renewal.start(newMember(Keys.name(key), value.clone()), ttl, check);
  }
}
