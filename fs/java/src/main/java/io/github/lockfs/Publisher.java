package io.github.lockfs;

import static java.util.concurrent.TimeUnit.NANOSECONDS;

import java.time.Duration;
import java.util.HashMap;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeoutException;
import java.util.function.Function;
import java.util.function.Supplier;

/**
 * Has the latest listing of one subject, for any number of followers. It keeps the promises of
 * {@link Follower}, on a mount and in the stand-in. A slow follower never delays the source.
 *
 * <p>A new follower must see what its caller has just written, so it takes a numbered ticket. It
 * ignores listings until the source has confirmed one with that ticket or a later one.
 */
final class Publisher {
  private final Runnable onJoin;
  private final Runnable onLeave;

  // The monitor guards these, and the fields of the followers.
  private final Map<CompletableFuture<Void>, Subscription<?, ?>> waiters = new HashMap<>();
  private Listing listing = Listing.EMPTY; // null while this host cannot tell
  private long lastTicket;
  private long confirmedTicket;
  private Supplier<LockException> failure;

  /**
   * Takes two actions that must not block.
   *
   * @param onJoin makes the source publish again, with the latest ticket
   * @param onLeave runs once for each follower that is closed
   */
  Publisher(Runnable onJoin, Runnable onLeave) {
    this.onJoin = onJoin;
    this.onLeave = onLeave;
  }

  /**
   * Returns a new follower.
   *
   * @param select returns the part of a listing whose changes count, or null if there is none
   * @param present turns that part into what the caller gets
   */
  <S, T> Follower<T> subscribe(Function<Listing, S> select, Function<S, T> present) {
    Follower<T> follower = new Subscription<>(takeTicket(), select, present);
    onJoin.run();
    return follower;
  }

  synchronized long lastTicket() {
    return lastTicket;
  }

  /** Takes a listing that was current after {@link #lastTicket} had returned that ticket. */
  synchronized void publish(Listing newListing, long ticket) {
    if (newListing != listing) {
      wakeAll();
    } else if (ticket != confirmedTicket) {
      waiters.forEach(
          (news, follower) -> {
            if (follower.ticket > confirmedTicket) {
              news.complete(null);
            }
          });
    }
    listing = newListing;
    confirmedTicket = ticket;
  }

  synchronized void publishUnknown() {
    publish(null, confirmedTicket);
  }

  /** Ends all followers. Each call of theirs gets its own exception. */
  synchronized void fail(Supplier<LockException> newFailure) {
    failure = newFailure;
    wakeAll();
  }

  private synchronized long takeTicket() {
    lastTicket++;
    return lastTicket;
  }

  private void wakeAll() {
    waiters.keySet().forEach(news -> news.complete(null));
  }

  private final class Subscription<S, T> implements Follower<T> {
    private final long ticket;
    private final Function<Listing, S> select;
    private final Function<S, T> present;
    private Optional<S> lastState; // null until the first has been returned
    private boolean isClosed;

    Subscription(long ticket, Function<Listing, S> select, Function<S, T> present) {
      this.ticket = ticket;
      this.select = select;
      this.present = present;
    }

    @Override
    public Optional<T> next() throws InterruptedException {
      try {
        return awaitState(Waits.FOREVER);
      } catch (TimeoutException e) {
        throw new AssertionError("the wait has no limit", e);
      }
    }

    @Override
    public Optional<T> next(Duration timeout) throws InterruptedException, TimeoutException {
      return awaitState(Math.max(NANOSECONDS.convert(timeout), 0));
    }

    @Override
    public void close() {
      synchronized (Publisher.this) {
        if (isClosed) {
          return;
        }
        isClosed = true;
        waiters.forEach(
            (news, follower) -> {
              if (follower == this) {
                news.complete(null);
              }
            });
      }
      onLeave.run();
    }

    private Optional<T> awaitState(long nanos) throws InterruptedException, TimeoutException {
      long start = System.nanoTime();
      while (true) {
        Threads.throwIfInterrupted();
        CompletableFuture<Void> news = new CompletableFuture<>();
        long left = nanos - (System.nanoTime() - start);
        synchronized (Publisher.this) {
          if (takeNewState()) {
            return lastState.map(present);
          } else if (left <= 0) {
            throw new TimeoutException("the follower has no new state");
          }
          waiters.put(news, this);
        }
        try {
          Waits.await(news, left);
        } finally {
          synchronized (Publisher.this) {
            waiters.remove(news);
          }
        }
      }
    }

    /** Updates lastState, and tells whether it has changed. */
    private boolean takeNewState() {
      if (isClosed) {
        throw new CancellationException("the follower is closed");
      } else if (failure != null) {
        throw failure.get();
      } else if (listing != null && confirmedTicket < ticket) {
        return false;
      }
      Optional<S> previous = lastState;
      lastState = Optional.ofNullable(listing).map(select);
      return !lastState.equals(previous);
    }
  }
}
