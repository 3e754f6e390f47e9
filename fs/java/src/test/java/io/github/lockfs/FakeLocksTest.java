package io.github.lockfs;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertNotSame;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ExecutionException;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

@Timeout(60)
class FakeLocksTest {
  private static final Options SHARED = Options.DEFAULT.asShared();
  private static final Options UNMARKED = Options.DEFAULT.withInvalidateOnError(false);
  private static final Duration MOMENT = Duration.ofMillis(1);
  private static final Duration HOUR = Duration.ofHours(1);
  private static final byte[] VALUE = {1, 2, 3};

  private final FakeLocks locks = FakeLocks.keepingValues();

  @Test
  void holderExcludesOthersUntilItCloses() throws Exception {
    HeldLock first = take("a");
    assertTrue(locks.tryLock("a").isEmpty());
    assertThrows(LockBusyException.class, () -> locks.lock("a", Duration.ZERO));
    assertFalse(isDone(first.wanted()), "a try-lock does not want the lock");
    take("b").close();

    first.close();
    assertTrue(take("a").token() > first.token());
    assertFalse(isDone(first.lost()));
  }

  @Test
  void timeoutNamesTheHolderAndLeavesNoWaiter() {
    take("a");
    Exception timeout = assertThrows(LockTimeoutException.class, () -> locks.lock("a", MOMENT));
    assertTrue(timeout.getMessage().contains("it is held in EX by"), timeout.getMessage());
    assertEquals(0, locks.status("a").waiters());

    CompletableFuture<HeldLock> future = locks.lockAsync("a", Options.DEFAULT.withTimeout(MOMENT));
    Throwable failure = assertThrows(ExecutionException.class, future::get).getCause();
    assertInstanceOf(LockTimeoutException.class, failure);
  }

  @Test
  void readersShareButDoNotPassAWriter() throws Exception {
    HeldLock reader = locks.lock("a", SHARED);
    locks.lock("a", SHARED).close();
    assertEquals(0, reader.token());
    assertThrows(IllegalStateException.class, () -> reader.setValue(VALUE));

    CompletableFuture<HeldLock> writer = locks.lockAsync("a", Options.DEFAULT);
    CompletableFuture<HeldLock> lateReader = locks.lockAsync("a", SHARED);
    assertTrue(isDone(reader.wanted()));
    assertEquals(2, locks.status("a").waiters());

    reader.close();
    assertEquals(List.of(writer.get().token()), locks.status("a").holderTokens());
    writer.get().close();
    lateReader.get().close();
  }

  @Test
  void interruptWithdrawsTheRequest() throws Exception {
    take("a");
    Caller<HeldLock> waiter = new Caller<>(() -> locks.lock("a", Options.DEFAULT));
    Caller.awaitWaiters(locks, "a", 1);
    waiter.interrupt();
    assertInstanceOf(InterruptedException.class, waiter.failure());
    assertEquals(0, locks.status("a").waiters());
  }

  @Test
  void pendingInterruptStopsOnlyAWait() {
    Thread.currentThread().interrupt();
    try (HeldLock lock = take("a")) {
      lock.setValue(VALUE);
    }
    assertThrows(InterruptedException.class, () -> locks.lock("a", HOUR));
    assertFalse(Thread.interrupted());
    assertEquals(List.of(), locks.status("a").holderTokens());
  }

  @Test
  void endingTheFutureWithdrawsTheRequest() {
    take("a");
    locks.lockAsync("a", Options.DEFAULT).cancel(false);
    locks.lockAsync("a", Options.DEFAULT).complete(null);
    assertEquals(0, locks.status("a").waiters());
  }

  @Test
  void cancellationThatRacesWithTheGrantLeavesNoHolder() throws Exception {
    for (int i = 0; i < 1000; i++) {
      CompletableFuture<HeldLock> future = locks.lockAsync("a", Options.DEFAULT);
      if (!future.cancel(false)) {
        future.get().close();
      }
    }
    locks.lock("a", HOUR).close();
  }

  @Test
  void valueOutlivesItsLock() throws Exception {
    for (Locks directory : List.of(locks, new FakeLocks())) {
      try (HeldLock lock = directory.tryLock("a").orElseThrow()) {
        byte[] buffer = VALUE.clone();
        lock.setValue(buffer);
        buffer[0]++;
        lock.value()[1]++;
        assertArrayEquals(VALUE, lock.value());
      }
      assertArrayEquals(VALUE, directory.withLock("a", HOUR, HeldLock::value));
      assertTrue(directory.withLock("a", HOUR, HeldLock::isValid));
    }
  }

  @Test
  void keyWithoutAValueIsForgottenAndStartsOutInvalid() throws Exception {
    FakeLocks keys = new FakeLocks();
    try (HeldLock lock = keys.lock("a", HOUR)) {
      assertFalse(lock.isValid());
      lock.setValue(new byte[0]);
      assertTrue(lock.isValid());
    }
    assertFalse(keys.withLock("a", HOUR, HeldLock::isValid));
    assertTrue(locks.withLock("a", HOUR, HeldLock::isValid));
  }

  @Test
  void exceptionMarksTheValueOfAnExclusiveBlockThatHasNotOptedOut() throws Exception {
    IOException failure = new IOException();
    Block<Void, IOException> block =
        lock -> {
          throw failure;
        };
    for (Options options : List.of(SHARED, UNMARKED, Options.DEFAULT)) {
      assertSame(failure, assertThrows(Exception.class, () -> locks.withLock("a", options, block)));
      assertEquals(options != Options.DEFAULT, locks.withLock("a", HOUR, HeldLock::isValid));
    }
  }

  @Test
  void blockThatReturnsAfterALossFails() {
    Block<String, RuntimeException> block =
        lock -> {
          locks.revoke("a");
          return "done";
        };
    assertThrows(LockLostException.class, () -> locks.withLock("a", HOUR, block));
  }

  @Test
  void listenersThatBlockDoNotWaitForEachOther() throws Exception {
    HeldLock lock = take("a");
    CompletionStage<?> lost = lock.lost();
    CompletionStage<?> granted = locks.lockAsync("a", Options.DEFAULT);
    List<CompletionStage<?>> stages = List.of(lost, lost, lock.lost(), granted, granted);
    CountDownLatch started = new CountDownLatch(stages.size());
    CompletableFuture<Void> mayEnd = new CompletableFuture<>();
    for (CompletionStage<?> stage : stages) {
      stage.thenRun(
          () -> {
            started.countDown();
            mayEnd.join();
          });
    }
    locks.revoke("a");
    started.await();
    mayEnd.complete(null);
  }

  @Test
  void revocationTellsTheHolderAndMarksTheValue() throws Exception {
    HeldLock lock = take("a");
    CompletableFuture<Thread> listener = new CompletableFuture<>();
    lock.lost().thenRun(() -> listener.complete(Thread.currentThread()));
    locks.revoke("a");
    assertTrue(lock.isLost());
    assertTrue(isDone(lock.wanted()));
    assertNotSame(Thread.currentThread(), listener.get());
    assertThrows(LockLostException.class, () -> lock.setValue(VALUE));
    Exception loss = assertThrows(LockLostException.class, lock::close);
    assertTrue(loss.getMessage().contains("revoked"), loss.getMessage());
    lock.close();

    HeldLock next = take("a");
    assertFalse(next.isValid());
    next.setValue(VALUE);
    assertTrue(next.isValid());
  }

  @Test
  void expiryLosesTheLockAndMarksTheValueUnlessItOptedOut() throws Exception {
    for (Options options : List.of(UNMARKED, Options.DEFAULT)) {
      HeldLock lock = locks.lock("a", options.withTtl(HOUR));
      lock.renew();
      lock.renew(MOMENT);
      assertEquals(options == UNMARKED, locks.withLock("a", HOUR, HeldLock::isValid));
      Exception loss = assertThrows(LockLostException.class, lock::renew);
      assertTrue(loss.getMessage().contains("its TTL expired"), loss.getMessage());
    }
  }

  @Test
  void misuseIsRefused() throws Exception {
    HeldLock withoutTtl = take("a");
    assertThrows(IllegalStateException.class, withoutTtl::renew);
    assertThrows(IllegalStateException.class, () -> withoutTtl.renew(HOUR));

    HeldLock closed = locks.lock("b", Options.DEFAULT.withTtl(HOUR));
    closed.close();
    assertThrows(IllegalStateException.class, closed::renew);
    assertThrows(IllegalStateException.class, () -> closed.setValue(VALUE));
  }

  private HeldLock take(String key) {
    return locks.tryLock(key).orElseThrow();
  }

  private static boolean isDone(CompletionStage<Void> stage) {
    return stage.toCompletableFuture().isDone();
  }
}
