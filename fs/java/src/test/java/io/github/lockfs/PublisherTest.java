package io.github.lockfs;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.time.Duration;
import java.util.Optional;
import java.util.concurrent.CancellationException;
import java.util.concurrent.TimeoutException;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

@Timeout(60)
class PublisherTest {
  private final AtomicInteger departures = new AtomicInteger();
  private final Publisher publisher = new Publisher(() -> {}, departures::incrementAndGet);
  private final Listing.Builder files = new Listing.Builder();
  private final Follower<Long> follower = subscribe();

  @Test
  void slowFollowerGetsTheLastStateButNotTheSameTwice() throws Exception {
    publish(1);
    publish(2);
    assertEquals(Optional.of(2L), follower.next());
    publish(3);
    publish(2);
    assertHasNoNews(follower);
  }

  @Test
  void outageIsReportedOnceAndFollowedByTheState() throws Exception {
    publish(1);
    follower.next();
    publisher.publishUnknown();
    assertEquals(Optional.empty(), follower.next());
    publisher.publishUnknown();
    assertHasNoNews(follower);
    publish(1);
    assertEquals(Optional.of(1L), follower.next());
  }

  @Test
  void newFollowerWaitsForAListingFromAfterItsStart() throws Exception {
    publish(1);
    Follower<Long> late = subscribe();
    assertHasNoNews(late);
    Caller<Optional<Long>> caller = new Caller<>(late::next);
    publisher.publish(files.build(), publisher.lastTicket());
    assertEquals(Optional.of(1L), caller.result());
  }

  @Test
  void interruptLeavesTheFollowerUsable() throws Exception {
    Caller<Optional<Long>> caller = new Caller<>(follower::next);
    caller.interrupt();
    assertInstanceOf(InterruptedException.class, caller.failure());
    publish(1);
    assertEquals(Optional.of(1L), follower.next(Duration.ofSeconds(Long.MAX_VALUE)));
  }

  @Test
  void closeEndsTheWaitAndCountsOnce() {
    Caller<Optional<Long>> caller = new Caller<>(follower::next);
    follower.close();
    follower.close();
    assertInstanceOf(CancellationException.class, caller.failure());
    assertEquals(1, departures.get());
  }

  private Follower<Long> subscribe() {
    return publisher.subscribe(all -> all.get("a"), Holder::token);
  }

  private void publish(long token) {
    files.set("a", new Holder(new byte[0], "host", 1, token));
    publisher.publish(files.build(), publisher.lastTicket());
  }

  private static void assertHasNoNews(Follower<?> follower) {
    assertThrows(TimeoutException.class, () -> follower.next(Duration.ZERO));
  }
}
