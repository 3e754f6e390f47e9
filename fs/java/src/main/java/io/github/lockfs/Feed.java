package io.github.lockfs;

import static java.util.concurrent.TimeUnit.MILLISECONDS;

import java.io.EOFException;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.channels.FileChannel;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Queue;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.locks.LockSupport;

/**
 * Reads a channel's answers, passes them on to their requests, and watches the host's lease. See
 * "Feeds" and "Watch the lease" in the manual's protocol.md.
 */
final class Feed {
  /** How long a leader has to stop. */
  static final Duration LEADER_GRACE = Duration.ofSeconds(2);

  /** A daemon that is running reports four times as often. */
  private static final Duration MAX_REPORT_DELAY = Duration.ofSeconds(1);

  // At its user's memory limit, a read does not wait for news, so the reader must slow down.
  private static final int MAX_READS_WITHOUT_NEWS = 10;
  private static final Duration MIN_IDLE_READ_TIME = Duration.ofMillis(20);

  private static final String LEASE_IS_ENDING = "this host's lease is about to expire";
  private static final String DRAINING = "the daemon is shutting down";

  private static final AtomicLong LAST_TAG = new AtomicLong();

  /** Has each request from its first line until the answer to its release, by tag. */
  private final Map<Long, ChannelLock> locks = new ConcurrentHashMap<>();

  private final Set<ChannelLock> leaders = ConcurrentHashMap.newKeySet();

  /** Wakes the reader of each {@link ChangeStream}, by tag. */
  private final Map<Long, Wakeup> streams = new ConcurrentHashMap<>();

  /** Those that were held when the channel ended. */
  private final Queue<ChannelLock> lostHolders = new ConcurrentLinkedQueue<>();

  private final Deadline leaseEnd = new Deadline(this::noteSilence);

  /** No successor waits for a leader whose lease has expired, so leaders are told earlier. */
  private final Deadline leadersEnd = new Deadline(() -> deposeLeaders(LEASE_IS_ENDING));

  /** Completes with whether the daemon is draining, once the next read to start has returned. */
  private volatile CompletableFuture<Boolean> nextReport = new CompletableFuture<>();

  private volatile boolean isDraining;
  private volatile long lastUse = System.nanoTime();

  // Only the reader thread uses these.
  private final List<ChannelLock> undeliveredGrants = new ArrayList<>();
  private int readsWithoutNews;

  static long newTag() {
    return LAST_TAG.incrementAndGet();
  }

  void addStream(long tag, Wakeup reader) {
    streams.put(tag, reader);
  }

  void removeStream(long tag) {
    streams.remove(tag);
  }

  void join(ChannelLock lock) {
    locks.put(lock.tag, lock);
    if (lock.request.isLeader()) {
      leaders.add(lock);
    }
  }

  /** Returns false if the request has left already. */
  boolean leave(ChannelLock lock) {
    noteUse();
    leaders.remove(lock);
    return locks.remove(lock.tag) != null;
  }

  void noteUse() {
    lastUse = System.nanoTime();
  }

  boolean isUnusedFor(Duration time) {
    return locks.isEmpty() && System.nanoTime() - lastUse > time.toNanos();
  }

  /** If this is false, the host may have a lease that was not reported yet. */
  boolean hasLease() {
    return !leaseEnd.hasPassed();
  }

  /**
   * Completes with null if the daemon does not tell. A refusal can overtake the report of a drain,
   * so only a later report can rule one out.
   */
  CompletableFuture<Boolean> askIfDraining() {
    if (isDraining) {
      return CompletableFuture.completedFuture(true);
    }
    return Threads.within(MAX_REPORT_DELAY, nextReport, null);
  }

  /** Waits for the daemon's next report, and handles it. */
  void readReport(FileChannel file, byte[] buffer) throws IOException {
    CompletableFuture<Boolean> report = nextReport;
    nextReport = new CompletableFuture<>();
    long askedAt = System.nanoTime();
    int length = file.read(ByteBuffer.wrap(buffer));
    if (length <= 0) {
      throw new EOFException();
    }
    List<Line> lines = Line.parseAll(buffer, length);
    receive(lines, askedAt);
    report.complete(isDraining);

    readsWithoutNews = lines.size() > 1 ? 0 : readsWithoutNews + 1;
    if (readsWithoutNews > MAX_READS_WITHOUT_NEWS) {
      LockSupport.parkNanos(askedAt + MIN_IDLE_READ_TIME.toNanos() - System.nanoTime());
    }
  }

  /** Passes a lock on to its caller once the lease is valid. It is for the reader thread. */
  void queueGrant(ChannelLock lock) {
    undeliveredGrants.add(lock);
  }

  /** Fails all requests, and reports all locks as lost. */
  void end(Throwable cause) {
    leaseEnd.stop();
    leadersEnd.stop();
    isDraining = true; // To a request that was refused, the daemon has finished its drain.
    nextReport.complete(true);
    Throwable failure = cause instanceof IOException ? Errno.ENOTCONN.exception() : cause;
    for (ChannelLock lock : locks.values()) {
      if (lock.isInUse()) {
        lostHolders.add(lock);
      }
      lock.receiveChannelEnd(failure);
    }
    streams.values().forEach(Wakeup::signal);
  }

  /** Blocks until the holders that {@link #end} has told of their loss have stopped. */
  void awaitLostHolders() {
    while (!lostHolders.isEmpty()) {
      lostHolders.remove().holderStopped.join();
    }
  }

  private void receive(List<Line> lines, long askedAt) {
    for (Line line : lines) {
      long tag = line.number("tag");
      ChannelLock lock = locks.get(tag);
      Wakeup streamReader = streams.get(tag);
      if (line.kind().equals("lease")) {
        noteLease(line, askedAt);
      } else if (lock != null) {
        lock.receive(line);
      } else if (streamReader != null) {
        streamReader.signal();
      }
    }
    // If the JVM or the daemon was paused, a grant may be out of date. A later report then brings
    // either its loss or a valid lease.
    if (hasLease()) {
      undeliveredGrants.forEach(this::deliverGrant);
      undeliveredGrants.clear();
    }
    if (isDraining) {
      deposeLeaders(DRAINING);
    }
  }

  private void deliverGrant(ChannelLock lock) {
    if (!lock.leaveQueue()) {
      return;
    }
    // A deadline that expired a moment ago has taken this lock for a waiter.
    if (leaseEnd.hasPassed()) {
      lock.receiveSilence();
    } else if (leadersEnd.hasPassed()) {
      lock.deposeIfLeader(LEASE_IS_ENDING);
    } else if (isDraining) {
      lock.deposeIfLeader(DRAINING);
    }
    lock.granted.complete(null);
  }

  /** The shares of the session TTL are those of the Go package fs/lease. */
  private void noteLease(Line line, long askedAt) {
    long ttl = MILLISECONDS.toNanos(line.number("ttl"));
    long safetyMargin = ttl / 40;
    long timeToAnswer = ttl / 10;
    long leaderGrace = Math.min(LEADER_GRACE.toNanos(), ttl / 5);

    long end = askedAt + MILLISECONDS.toNanos(line.number("left")) - safetyMargin;
    leadersEnd.extend(end - leaderGrace, timeToAnswer);
    leaseEnd.extend(end, timeToAnswer);
    isDraining = line.number("draining") == 1;
  }

  private void noteSilence() {
    locks.values().forEach(ChannelLock::receiveSilence);
  }

  private void deposeLeaders(String reason) {
    leaders.forEach(leader -> leader.deposeIfLeader(reason));
  }
}
