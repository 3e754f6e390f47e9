package io.github.lockfs;

import static java.util.concurrent.TimeUnit.MILLISECONDS;

import java.io.IOException;
import java.nio.file.Path;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;

/**
 * Keeps a listing up to date, for all of this JVM's followers of one topic. Its thread applies the
 * lines of one stream after another. See "Follow a directory" in the manual's protocol.md.
 */
final class MountedListing {
  /** How often we look for a missing directory, and check where an existing one's path leads. */
  private static final Duration PATH_CHECK_INTERVAL = Duration.ofSeconds(1);

  /** How long a report may be late. It is also the daemon's time to answer after a JVM's pause. */
  private static final Duration REPORT_GRACE = Duration.ofMillis(500);

  /** Its monitor also guards each followerCount. */
  private static final Map<Topic, MountedListing> SHARED = new HashMap<>();

  private final Topic topic;
  private final Directory directory;
  private final Wakeup wakeup = new Wakeup();
  private final Publisher publisher = new Publisher(wakeup::signal, this::leave);
  private final Deadline deadline = new Deadline(this::noteSilence);
  private int followerCount;
  private volatile boolean isStopped;

  // Only the thread uses these.
  private final Listing.Builder files = new Listing.Builder();
  private final OutageWarning warning = new OutageWarning("follow");
  private boolean isInOutage;
  private long expiry;

  private MountedListing(Topic topic, Directory directory) {
    this.topic = topic;
    this.directory = directory;
  }

  /** Returns a publisher to which the caller must subscribe once. This method does not block. */
  static Publisher join(Directory directory, Subject subject, String name) {
    Topic topic = new Topic(directory.path(), subject, name);
    synchronized (SHARED) {
      MountedListing listing = SHARED.get(topic);
      if (listing == null) {
        listing = new MountedListing(topic, directory);
        Threads.startUninterruptible("lockfs-follower", listing::run);
        SHARED.put(topic, listing);
      }
      listing.followerCount++;
      return listing.publisher;
    }
  }

  private void leave() {
    synchronized (SHARED) {
      followerCount--;
      if (followerCount == 0) {
        stop();
      }
    }
  }

  private void stop() {
    synchronized (SHARED) {
      SHARED.remove(topic, this);
    }
    isStopped = true;
    deadline.stop();
    wakeup.signal();
  }

  private void run() {
    deadline.set(System.nanoTime() + Request.MAX_ANSWER_TIME.toNanos(), REPORT_GRACE.toNanos());
    while (!isStopped) {
      try {
        long ticket = publisher.lastTicket();
        if (directory.checkMount()) {
          followDirectory();
        } else {
          reportMissingDirectory(ticket);
        }
      } catch (IOException e) {
        handleFailure(Refusals.explain(directory.path(), e));
      } catch (RuntimeException | Error e) {
        handleFailure(e);
      }
    }
  }

  /** Returns when the path may lead to another directory, or no follower is left. */
  private void followDirectory() throws IOException {
    String options = topic.options() + (isInOutage ? ",resume" : "");
    try {
      Object identity = directory.identity();
      try (ChangeStream stream = ChangeStream.open(directory.path(), options, wakeup)) {
        followStream(stream, identity);
      }
    } catch (IOException e) {
      if (Errno.of(e) != Errno.ENOENT && Errno.of(e) != Errno.ESTALE) {
        throw e;
      }
      wakeup.await(Threads.OUTAGE_PAUSE); // The kernel may still have the old name in its cache.
    }
  }

  private void followStream(ChangeStream stream, Object identity) throws IOException {
    long checkedAt = System.nanoTime();
    while (!isStopped) {
      long ticket = publisher.lastTicket();
      long askedAt = System.nanoTime();
      List<Line> report = stream.readReport();
      report.forEach(line -> apply(line, askedAt));
      publish(ticket);

      // The daemon notices other changes of the path, but not those of a symbolic link or a mount.
      if (askedAt - checkedAt >= PATH_CHECK_INTERVAL.toNanos()) {
        checkedAt = askedAt;
        if (directory.isReplaced(identity)) {
          return;
        }
      }
      if (report.isEmpty()) {
        wakeup.await(PATH_CHECK_INTERVAL);
      }
    }
  }

  private void apply(Line line, long askedAt) {
    switch (line.kind()) {
      case "clear" -> files.clear();
      case "value" -> files.set(line.text("name"), parseHolder(line));
      case "gone" -> files.set(line.text("name"), null);
      case "end" -> {
        isInOutage = false;
        expiry = askedAt + MILLISECONDS.toNanos(line.number("left")) + REPORT_GRACE.toNanos();
        warning.reset();
      }
      case "unknown" -> isInOutage = true;
      default -> {}
    }
  }

  private static Holder parseHolder(Line line) {
    long pid = line.number("pid");
    return new Holder(line.bytes("data"), line.text("host"), pid, line.number("token"));
  }

  private void reportMissingDirectory(long ticket) {
    files.clear();
    isInOutage = false;
    expiry = System.nanoTime() + Request.MAX_ANSWER_TIME.toNanos();
    warning.reset();
    publish(ticket);
    wakeup.await(PATH_CHECK_INTERVAL);
  }

  private void handleFailure(Throwable cause) {
    String path = directory.path().toString();
    LockException failure = Failures.ofFollower(path, cause);
    if (!Failures.isOutage(failure) && !Failures.isJvmExhausted(failure)) {
      stop();
      publisher.fail(() -> Failures.ofFollower(path, cause));
      return;
    }
    isInOutage = true;
    publisher.publishUnknown();
    warning.note(failure);
    wakeup.await(Threads.OUTAGE_PAUSE);
  }

  /** Leaves out a listing that has expired on its way here, as during a pause of the JVM. */
  private synchronized void publish(long ticket) {
    if (isInOutage) {
      publisher.publishUnknown();
    } else if (expiry - System.nanoTime() > 0) {
      deadline.set(expiry, REPORT_GRACE.toNanos());
      publisher.publish(files.build(), ticket);
    }
  }

  private synchronized void noteSilence() {
    if (deadline.hasPassed()) {
      publisher.publishUnknown();
    }
  }

  /** The name is that of one file, or empty for all of them. */
  private record Topic(Path directory, Subject subject, String name) {
    String options() {
      return subject.option() + (name.isEmpty() ? "" : ",name=" + name);
    }
  }
}
