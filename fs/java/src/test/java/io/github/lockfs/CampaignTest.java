package io.github.lockfs;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.time.Duration;
import java.util.Iterator;
import java.util.List;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.Semaphore;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

@Timeout(60)
class CampaignTest {
  private final FakeLocks locks = FakeLocks.keepingValues();
  private final BlockingQueue<HeldLock> terms = new LinkedBlockingQueue<>();
  private final Semaphore wasInterrupted = new Semaphore(0);
  private final Semaphore mayEnd = new Semaphore(0);

  @Test
  void endsAndReleasesWhenTheWorkReturns() throws Exception {
    locks.lead("a", terms::add);
    assertEquals(1, terms.size());
    assertEquals(List.of(), locks.status("a").holderTokens());
  }

  @Test
  void passesOnTheExceptionOfAWorkThatStillLeads() {
    for (Exception failure : List.of(new IOException(), new LockLostException("another lock"))) {
      Work<Exception> work =
          lock -> {
            throw failure;
          };
      assertSame(failure, assertThrows(Exception.class, () -> locks.lead("a", work)));
      assertEquals(List.of(), locks.status("a").holderTokens());
    }
  }

  @Test
  void valueEndsWithTheTermThatWroteIt() throws Exception {
    FakeLocks keys = new FakeLocks();
    try (HeldLock lock = keys.lock("a", Options.DEFAULT)) {
      lock.setValue(new byte[] {1});
    }
    keys.lead("a", terms::add);
    assertArrayEquals(new byte[] {1}, keys.status("a").value());
    keys.lead("a", lock -> lock.setValue(new byte[] {2}));
    assertArrayEquals(new byte[0], keys.status("a").value());
  }

  @Test
  void onlyWorkThatThrowsMarksTheValue() throws Exception {
    Work<IOException> failingWork =
        lock -> {
          throw new IOException();
        };
    Options unmarked = Options.DEFAULT.withInvalidateOnError(false);
    locks.lead("a", terms::add);
    assertThrows(IOException.class, () -> locks.lead("a", unmarked, failingWork));
    assertTrue(locks.withLock("a", Options.DEFAULT, HeldLock::isValid));
    assertThrows(IOException.class, () -> locks.lead("a", failingWork));
    assertFalse(locks.withLock("a", Options.DEFAULT, HeldLock::isValid));
  }

  @Test
  void outlastsAShortageButNotARefusal() throws Exception {
    List<Errno> shortages = List.of(Errno.EMFILE, Errno.ENFILE, Errno.ENOMEM, Errno.ENOSPC);
    failingWith(shortages).lead("a", terms::add);
    assertThrows(
        LockException.class, () -> failingWith(List.of(Errno.EACCES)).lead("a", terms::add));
    assertEquals(1, terms.size());
  }

  @Test
  void lossInterruptsTheWorkAndStartsAnotherTerm() throws Exception {
    mayEnd.release(3);
    Caller<Void> leader = startLeader();
    HeldLock first = terms.take();
    locks.revoke("a");
    HeldLock second = terms.take();
    assertTrue(second.token() > first.token());
    second.renew(Duration.ofMillis(1));
    assertFalse(terms.take().isLost());

    leader.interrupt();
    assertInstanceOf(InterruptedException.class, leader.failure());
  }

  @Test
  void interruptedLeaderKeepsItsLockUntilTheWorkEnds() throws Exception {
    Caller<Void> leader = startLeader();
    HeldLock lock = terms.take();
    leader.interrupt();
    wasInterrupted.acquire();
    assertTrue(lock.isLost());
    assertThrows(LockLostException.class, lock::renew);
    lock.setValue(new byte[] {1});
    assertTrue(locks.tryLock("a").isEmpty());
    assertFalse(leader.isDone());

    mayEnd.release();
    assertInstanceOf(InterruptedException.class, leader.failure());
    assertArrayEquals(new byte[] {1}, locks.tryLock("a").orElseThrow().value());
  }

  @Test
  void interruptDuringTheCleanupAfterALossEndsTheCampaign() throws Exception {
    Caller<Void> leader = startLeader();
    terms.take();
    locks.revoke("a");
    wasInterrupted.acquire();
    leader.interrupt();
    mayEnd.release();
    assertInstanceOf(InterruptedException.class, leader.failure());
    assertEquals(0, terms.size());
  }

  @Test
  void interruptWithdrawsACandidate() throws Exception {
    locks.tryLock("a").orElseThrow();
    Caller<Void> candidate = startLeader();
    Caller.awaitWaiters(locks, "a", 1);
    candidate.interrupt();
    assertInstanceOf(InterruptedException.class, candidate.failure());
    assertEquals(0, locks.status("a").waiters());
  }

  @Test
  void lossDoesNotHideAnError() {
    Work<RuntimeException> work =
        lock -> {
          locks.revoke("a");
          throw new StackOverflowError();
        };
    assertThrows(StackOverflowError.class, () -> locks.lead("a", work));
  }

  /** Returns locks whose first requests fail. */
  private Locks failingWith(List<Errno> errnos) {
    Iterator<Errno> remaining = errnos.iterator();
    return new AbstractLocks() {
      @Override
      Acquisition start(Request request) {
        return remaining.hasNext() ? failedRequest(remaining.next()) : locks.start(request);
      }

      @Override
      Publisher follow(Subject subject, String name) {
        return locks.follow(subject, name);
      }

      @Override
      Member newMember(String name, byte[] value) {
        return locks.newMember(name, value);
      }

      @Override
      Object scope() {
        return this;
      }
    };
  }

  private static Acquisition failedRequest(Errno errno) {
    Acquisition acquisition =
        new Acquisition() {
          @Override
          CompletableFuture<Void> withdraw() {
            return CompletableFuture.completedFuture(null);
          }
        };
    acquisition.result.completeExceptionally(Failures.ofRequest("a", errno.exception()));
    return acquisition;
  }

  private Caller<Void> startLeader() {
    return new Caller<>(
        () -> {
          locks.lead("a", Duration.ofHours(1), this::workUntilInterrupted);
          return null;
        });
  }

  private void workUntilInterrupted(HeldLock lock) throws InterruptedException {
    terms.add(lock);
    try {
      Thread.sleep(Long.MAX_VALUE);
    } finally {
      wasInterrupted.release();
      mayEnd.acquireUninterruptibly();
    }
  }
}
