package io.github.lockfs;

import java.util.concurrent.atomic.AtomicLong;

/**
 * What a caller asks for.
 *
 * <p>While somebody waits for a lock on the directory, the daemon holds back new keys, except those
 * of a task that already has one. So a thread's nested requests need the same task, and unrelated
 * requests need different ones, or they would starve that waiter. A task never lets in two holders.
 *
 * @param name the name of the key's file
 * @param task a number from 1 to 4294967295
 */
record Request(String name, Options options, long task, boolean isLeader) {
  private static final long HALF_OF_THE_TASKS = Integer.MAX_VALUE;
  private static final AtomicLong LAST_TASK = new AtomicLong();

  @SuppressWarnings("deprecation") // Java 17 has no Thread.threadId.
  static Request ofThisThread(String name, Options options) {
    long task = 1 + Thread.currentThread().getId() % HALF_OF_THE_TASKS;
    return new Request(name, options, task, false);
  }

  static Request ofNoThread(String name, Options options) {
    return new Request(name, options, newTask(), false);
  }

  static Request ofLeader(String name, Options options) {
    return new Request(name, options, newTask(), true);
  }

  private static long newTask() {
    return 1 + HALF_OF_THE_TASKS + LAST_TASK.incrementAndGet() % HALF_OF_THE_TASKS;
  }
}
