package io.github.lockfs;

/** Shows the driver what no public call does: that a request to the stand-in is in its queue. */
public final class FakeQueues {
  private FakeQueues() {}

  public static int countWaiters(FakeLocks locks, String key) {
    return locks.status(key).waiters();
  }
}
