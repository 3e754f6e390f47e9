package io.github.lockfs;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Callable;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Semaphore;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.logging.Logger;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

@Timeout(60)
class RenewalTest {
  private static final Duration SHORT_TTL = Duration.ofMillis(200);
  private static final byte[] VALUE = {1};

  private final FakeLocks locks = new FakeLocks();
  private final Follower<Map<String, Holder>> members = locks.observeAll();

  @Test
  void invalidArgumentsAreRefusedImmediately() {
    Class<IllegalArgumentException> refusal = IllegalArgumentException.class;
    assertThrows(refusal, () -> locks.register("", VALUE));
    assertThrows(refusal, () -> locks.register("a", new byte[0]));
    assertThrows(refusal, () -> locks.register("a", new byte[64 * 1024 + 1]));
    assertThrows(refusal, () -> locks.register("a", VALUE, Duration.ZERO));
  }

  @Test
  void exceptionOfTheCheckIsTheCauseOfTheError() throws Exception {
    IOException problem = new IOException("no database");
    Callable<Boolean> check =
        () -> {
          throw problem;
        };
    try (Registration member = locks.register("a", VALUE, Duration.ofHours(1), check)) {
      awaitError(member, "its check fails");
      assertSame(problem, member.error().orElseThrow().getCause());
      assertEquals(Map.of(), members.next().orElseThrow());
    }
  }

  @Test
  void checkThatHangsUnlistsTheMemberUntilItReturns() throws Exception {
    AtomicBoolean hangs = new AtomicBoolean();
    Semaphore end = new Semaphore(0);
    Callable<Boolean> check =
        () -> {
          if (hangs.get()) {
            end.acquireUninterruptibly();
          }
          return true;
        };
    try (Registration member = locks.register("a", VALUE, SHORT_TTL, check)) {
      awaitMemberCount(1);
      hangs.set(true);
      awaitMemberCount(0);
      awaitError(member, "has not returned");
      hangs.set(false);
      end.release();
      awaitMemberCount(1);
    }
  }

  @Test
  void closeInterruptsTheCheckWithoutWaitingForIt() throws Exception {
    CountDownLatch started = new CountDownLatch(1);
    CountDownLatch interrupted = new CountDownLatch(1);
    Semaphore end = new Semaphore(0);
    Callable<Boolean> check =
        () -> {
          started.countDown();
          try {
            end.acquire();
          } finally {
            interrupted.countDown();
            end.acquireUninterruptibly();
          }
          return true;
        };
    Registration member = locks.register("a", VALUE, Duration.ofHours(1), check);
    started.await();
    member.close();
    interrupted.await();
    end.release();
  }

  @Test
  void revokedMemberReturnsWithANewToken() throws Exception {
    Registration member = locks.register("a", VALUE, SHORT_TTL);
    long token = awaitMemberCount(1).get("a").token();
    locks.revoke("a");
    assertTrue(awaitMemberCount(1).get("a").token() > token);
    member.close();
  }

  @Test
  void failureIsLoggedOnceForAsLongAsItLasts() throws Exception {
    List<String> warnings = new CopyOnWriteArrayList<>();
    Semaphore attempts = new Semaphore(0);
    Member refused =
        new Member() {
          @Override
          public String path() {
            return "refused";
          }

          @Override
          public void renew(boolean isHealthy, Duration ttl) {
            attempts.release();
            throw Failures.ofMember(path(), Errno.EBUSY.exception());
          }

          @Override
          public void leave() {}
        };
    Logger logger = Logger.getLogger(Locks.class.getPackageName());
    logger.setFilter(warning -> !warnings.add(warning.getMessage()));
    Registration member = Renewal.start(refused, SHORT_TTL, null);
    try {
      attempts.acquire(4);
    } finally {
      member.close();
      logger.setFilter(null);
    }
    assertEquals(1, warnings.stream().filter(text -> text.contains("refused: the name")).count());
  }

  private Map<String, Holder> awaitMemberCount(int count) throws InterruptedException {
    while (true) {
      Map<String, Holder> all = members.next().orElseThrow();
      if (all.size() == count) {
        return all;
      }
    }
  }

  private static void awaitError(Registration member, String text) throws InterruptedException {
    while (member.error().filter(error -> error.getMessage().contains(text)).isEmpty()) {
      Thread.sleep(1);
    }
  }
}
