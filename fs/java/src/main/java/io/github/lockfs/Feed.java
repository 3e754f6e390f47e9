package io.github.lockfs;

import static java.util.concurrent.TimeUnit.MILLISECONDS;

import java.io.FileInputStream;
import java.io.FileNotFoundException;
import java.io.IOException;
import java.io.InputStream;
import java.nio.ByteBuffer;
import java.nio.channels.FileChannel;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Executor;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.concurrent.locks.LockSupport;

/**
 * The one file on which a daemon reports its lease, and what becomes of this JVM's requests on a
 * mount. See "Feeds" in the manual's protocol.md.
 *
 * <p>A feed also keeps its members' files from the garbage collector, which would close them. It
 * owns the threads for their calls, so that a frozen daemon delays only its own locks.
 */
final class Feed {
  /** How long a leader has to stop. */
  static final Duration LEADER_GRACE = Duration.ofSeconds(2);

  /** An unused feed is closed, because it keeps the mount busy. */
  private static final Duration MAX_IDLE_TIME = Duration.ofSeconds(1);

  /** A daemon that is running reports four times as often. */
  private static final Duration MAX_REPORT_DELAY = Duration.ofSeconds(1);

  // At its user's memory limit, a read does not wait for news, so the reader must slow down.
  private static final int MAX_READS_WITHOUT_NEWS = 10;
  private static final Duration MIN_IDLE_READ_TIME = Duration.ofMillis(20);

  private static final int BUFFER_SIZE = 16 * 1024;
  private static final String LEASE_IS_ENDING = "this host's lease is about to expire";
  private static final String DRAINING = "the daemon is shutting down";

  /** The feed for new requests, by the device number of its mount. */
  private static final Map<Object, Feed> CURRENT = new ConcurrentHashMap<>();

  final long id = ThreadLocalRandom.current().nextLong(1, Long.MAX_VALUE);

  /** One thread keeps the order of requests. Listings show its name as the holder's command. */
  final ThreadPoolExecutor opens = Threads.newPool("java-lockfs", 1);

  // Calls that can block for different reasons have different threads.
  final Executor closes = Threads.newPool("lockfs-close", 1);
  final Executor renewals = Threads.newPool("lockfs-renew", 1);
  final Executor values = Threads.newPool("lockfs-value", 32);

  private final Object device;
  private final Map<Long, LockFile> members = new ConcurrentHashMap<>();
  private final ExitHook exitHook =
      new ExitHook(() -> members.values().forEach(LockFile::prepareForExit));
  private final Deadline leaseEnd = new Deadline(this::noteSilence);

  /** No successor waits for a leader whose lease has expired, so leaders are told earlier. */
  private final Deadline leadersEnd = new Deadline(() -> deposeLeaders(LEASE_IS_ENDING));

  /** Delivers grants, and what must not overtake them. Only the reader uses it. */
  private final List<Runnable> deliveries = new ArrayList<>();

  /** Completes with whether the daemon is draining, once the next read to start has returned. */
  private volatile CompletableFuture<Boolean> nextReport = new CompletableFuture<>();

  private volatile boolean isDraining;

  // The monitor guards these.
  private long lastTag;
  private long lastUse = System.nanoTime();
  private boolean hasEnded;

  private Feed(Object device) {
    this.device = device;
  }

  /** Returns the feed of a directory's mount. It blocks, and opens one if there is none. */
  static Feed of(Path directory) throws IOException {
    Object device = Files.getAttribute(directory, "unix:dev");
    Feed current = CURRENT.get(device);
    if (current != null) {
      return current;
    }
    Feed feed = new Feed(device);
    FileChannel file = FileChannel.open(directory.resolve(".lock@events,feed=" + feed.id));
    boolean isReading = false;
    try {
      feed.learnBusyText(directory);
      feed.exitHook.add();
      current = CURRENT.putIfAbsent(device, feed);
      if (current != null) {
        return current;
      }
      feed.opens.allowCoreThreadTimeOut(false); // The daemon finds a lock's process by its opener.
      Threads.named("lockfs-feed").newThread(() -> feed.run(file)).start();
      isReading = true;
      return feed;
    } finally {
      if (!isReading) {
        feed.end(Errno.ENXIO.exception());
        file.close();
      }
    }
  }

  /** Returns the tag for a new request, or 0 if the feed has ended. */
  synchronized long join(LockFile member) {
    if (hasEnded) {
      return 0;
    }
    lastTag++;
    members.put(lastTag, member);
    return lastTag;
  }

  synchronized void leave(long tag) {
    members.remove(tag);
    lastUse = System.nanoTime();
  }

  boolean isCurrent() {
    return CURRENT.get(device) == this;
  }

  /** Makes later requests open a new feed. This one keeps serving its members. */
  void retire() {
    CURRENT.remove(device, this);
  }

  boolean isJvmExiting() {
    return exitHook.isExiting();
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

  /**
   * Reads an empty stream to learn the text of EAGAIN, with which the open of a try-lock can fail.
   * That is no outage, so it must be recognized even if the C library's catalogs cannot be found.
   */
  private void learnBusyText(Path directory) {
    Path stream = directory.resolve(".lock@events,feed=" + id + ",tag=" + Long.MAX_VALUE);
    try (InputStream in = new FileInputStream(stream.toFile())) {
      in.read(new byte[BUFFER_SIZE]); // A FileChannel would return 0.
    } catch (FileNotFoundException e) {
      return; // The open has failed, and so will the request, with a better explanation.
    } catch (IOException e) {
      if (Errno.of(e) == Errno.OTHER) {
        Translations.learn(Errno.EAGAIN, Errno.textOf(e));
      }
    }
  }

  private void run(FileChannel file) {
    Throwable failure = Errno.ENOTCONN.exception();
    try (file) {
      readReports(file);
    } catch (IOException e) {
      failure.addSuppressed(e);
    } catch (RuntimeException | Error e) {
      failure = e;
    } finally {
      end(failure);
    }
  }

  private void readReports(FileChannel file) throws IOException {
    byte[] buffer = new byte[BUFFER_SIZE];
    int readsWithoutNews = 0;
    while (!endIfUnused()) {
      CompletableFuture<Boolean> report = nextReport;
      nextReport = new CompletableFuture<>();
      long askedAt = System.nanoTime();
      int length = file.read(ByteBuffer.wrap(buffer));
      if (length <= 0) {
        return;
      }
      List<Line> lines = Line.parseAll(buffer, length);
      receive(lines, askedAt);
      report.complete(isDraining);

      readsWithoutNews = lines.size() > 1 ? 0 : readsWithoutNews + 1;
      if (readsWithoutNews > MAX_READS_WITHOUT_NEWS) {
        LockSupport.parkNanos(askedAt + MIN_IDLE_READ_TIME.toNanos() - System.nanoTime());
      }
    }
  }

  private void receive(List<Line> lines, long askedAt) {
    for (Line line : lines) {
      LockFile member = members.get(line.number("tag"));
      if (line.kind().equals("lease")) {
        noteLease(line, askedAt);
      } else if (member != null) {
        passOn(member, line);
      }
    }
    // If the JVM or the daemon was paused, a grant may be out of date. A later report then brings
    // either its loss or a valid lease.
    if (hasLease()) {
      deliveries.forEach(Runnable::run);
      deliveries.clear();
    }
    if (isDraining) {
      deposeLeaders(DRAINING);
    }
  }

  private void passOn(LockFile member, Line line) {
    switch (line.kind()) {
      case "granted" -> deliveries.add(() -> deliverGrant(member, line));
      case "converted" -> deliveries.add(() -> member.receiveConversion(line));
      case "blocking" -> deliveries.add(member::noteWanted);
      case "failed" -> member.receiveFailure(Errno.exception(line.number("errno")));
      case "lost" -> member.receiveLoss(line.text("reason"));
      default -> {
        // A newer daemon may have more kinds.
      }
    }
  }

  private void deliverGrant(LockFile member, Line line) {
    if (!member.leaveQueue()) {
      return; // Lines can repeat.
    }
    // A deadline that expired a moment ago has taken this member for a waiter.
    if (leaseEnd.hasPassed()) {
      member.receiveSilence();
    } else if (leadersEnd.hasPassed()) {
      member.deposeIfLeader(LEASE_IS_ENDING);
    } else if (isDraining) {
      member.deposeIfLeader(DRAINING);
    }
    member.receiveGrant(line);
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
    members.values().forEach(LockFile::receiveSilence);
  }

  private void deposeLeaders(String reason) {
    members.values().forEach(member -> member.deposeIfLeader(reason));
  }

  private synchronized boolean endIfUnused() {
    hasEnded = members.isEmpty() && System.nanoTime() - lastUse > MAX_IDLE_TIME.toNanos();
    if (hasEnded) {
      retire();
    }
    return hasEnded;
  }

  private void end(Throwable failure) {
    synchronized (this) {
      hasEnded = true;
    }
    retire();
    exitHook.remove();
    leaseEnd.stop();
    leadersEnd.stop();
    opens.allowCoreThreadTimeOut(true);
    isDraining = true; // To a request that was refused, the daemon has finished its drain.
    nextReport.complete(true);
    members.values().forEach(member -> member.receiveFeedEnd(failure));
  }
}
