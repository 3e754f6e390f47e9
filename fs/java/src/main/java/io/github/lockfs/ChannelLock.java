package io.github.lockfs;

import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.time.Duration;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicReference;

/**
 * One attempt at a request on a channel, and then its lock. Nothing here blocks. The methods whose
 * names start with "receive" take the feed's news.
 */
final class ChannelLock extends Grant {
  /** The ID of the "get" for a value that has not come with its grant. */
  private static final int GET_ID = 1;

  final long tag = Feed.newTag();

  /** Completes once the lock is held, and its value is known. */
  final CompletableFuture<Void> granted = new CompletableFuture<>();

  /** Completes when the holder asks for the release. */
  final CompletableFuture<Void> holderStopped = new CompletableFuture<>();

  /** Completes when the release is answered, or it is clear that the daemon does not answer. */
  private final CompletableFuture<Void> ended = new CompletableFuture<>();

  private final Channel.Attachment attachment;
  private final Channel channel;
  private final String realPath;
  private final long task;
  private final AtomicReference<Phase> phase = new AtomicReference<>(Phase.QUEUED);

  private volatile boolean wasReportedLost;

  /** The latest commit or renewal, or null. Grant lets the holder make only one at a time. */
  private volatile Call call;

  // Only the reader thread uses these.
  private long reportedToken; // 0 until the grant, even for a shared lock
  private ByteArrayOutputStream partialValue;

  /** The caller must call {@link #send} next. */
  ChannelLock(Channel.Attachment attachment, String path, Request request) {
    super(path, request);
    this.attachment = attachment;
    this.channel = attachment.channel();
    this.realPath = attachment.realPath() + "/" + request.name();
    this.task = Tasks.enter(request.task(), realPath);
  }

  /**
   * Starts the request, which the caller must then release whatever its outcome.
   *
   * @param waitNanos 0 for a try-lock, and {@link Waits#FOREVER} for no timeout
   * @return false if nothing was sent, because the directory must be attached again
   */
  boolean send(String lifetimeOption, long waitNanos) {
    StringBuilder line = new StringBuilder(160);
    line.append("lock tag=").append(tag).append(" dir=").append(attachment.number());
    line.append(" name=").append(request.name()).append(' ').append(modeAndMark());
    line.append(",create,nodlckwt,blocking,").append(lifetimeOption);
    line.append(",task=").append(task).append(noticeOption());
    line.append(waitNanos == Waits.FOREVER ? "" : ",wait=" + spell(waitNanos));
    request.options().ttl().ifPresent(ttl -> line.append(",ttl=").append(spell(ttl.toNanos())));

    boolean isSent = channel.add(this, attachment, line.toString());
    if (!isSent) {
      Tasks.leave(task, realPath);
    }
    return isSent;
  }

  /** Tells whether the daemon has granted the lock, and then taken it back. */
  boolean wasReportedLost() {
    return wasReportedLost;
  }

  @Override
  CompletableFuture<Void> commit(byte[] value) {
    if (!attachment.isWritable()) {
      // The line might have to be sent as a file name, which cannot carry a value.
      return CompletableFuture.failedFuture(Errno.EROFS.exception());
    }
    return startCall("set", "data=" + Line.escape(value));
  }

  @Override
  CompletableFuture<Void> restartTtl(Duration ttl) {
    return startCall("convert", modeAndMark() + ",ttl=" + spell(ttl.toNanos()));
  }

  @Override
  CompletableFuture<Void> release() {
    if (phase.getAndSet(Phase.RELEASING) != Phase.RELEASING) {
      channel.outbox.send("release tag=" + tag + (isMarkDue() ? " invalid=1" : ""));
      holderStopped.complete(null);
    }
    return ended;
  }

  /** Tells whether the lock was passed to its caller, who has not released it. It may be lost. */
  boolean isInUse() {
    return phase.get() == Phase.HELD;
  }

  /** Returns false unless the request was waiting until now. */
  boolean leaveQueue() {
    return phase.compareAndSet(Phase.QUEUED, Phase.HELD);
  }

  void receive(Line line) {
    switch (line.kind()) {
      case "granted" -> receiveGrant(line);
      case "released" -> receiveRelease(line);
      case "blocking" -> noteWanted();
      case "failed" -> granted.completeExceptionally(Errno.exception(line.number("errno")));
      case "lost" -> receiveLoss(line.text("reason"));
      case "value" -> partialValue.writeBytes(line.bytes("data"));
      case "done" -> receiveDone(line);
      case "converted" -> endCall(line);
      default -> {
        // A newer daemon may have more kinds.
      }
    }
  }

  /** The lease has run out. A request keeps waiting, because it has nothing to lose. */
  void receiveSilence() {
    if (phase.get() != Phase.QUEUED && !ended.isDone()) {
      noteFailedWork(); // The daemon may still have the lock, and would see a normal end.
      noteLoss("the daemon does not answer, or cannot reach its cluster");
      granted.completeExceptionally(Errno.EIO.exception());
      ended.complete(null);
    }
  }

  void receiveChannelEnd(Throwable failure) {
    boolean hasExited = failure instanceof IOException;
    granted.completeExceptionally(failure);
    noteLoss(hasExited ? "the daemon has exited" : "it cannot be watched: " + failure);
    leaveChannel();
  }

  void deposeIfLeader(String reason) {
    if (request.isLeader() && phase.get() == Phase.HELD) {
      depose(reason);
    }
  }

  private void receiveGrant(Line line) {
    if (reportedToken != 0 || phase.get() != Phase.QUEUED) {
      return; // Lines can repeat, and a request can be withdrawn just as it is granted.
    }
    reportedToken = line.number("token");
    byte[] value = line.bytes("data");
    if (value.length == line.number("size")) {
      acceptGrant(value, line);
      return;
    }
    partialValue = new ByteArrayOutputStream();
    channel.outbox.send("get tag=" + tag + " id=" + GET_ID);
  }

  private void acceptGrant(byte[] value, Line line) {
    noteGrant(reportedToken, value, line.number("valid") == 1);
    channel.feed.queueGrant(this);
  }

  private void receiveDone(Line line) {
    long errno = line.number("errno");
    if (line.number("id") != GET_ID) {
      endCall(line);
    } else if (errno != 0) {
      granted.completeExceptionally(Errno.exception(errno));
    } else {
      acceptGrant(partialValue.toByteArray(), line);
      partialValue = null;
    }
  }

  private void receiveLoss(String cause) {
    wasReportedLost = true;
    if (phase.get() != Phase.RELEASING) { // Otherwise the answer to the release decides.
      noteLoss(cause);
    }
    granted.completeExceptionally(Errno.EIO.exception());
  }

  private void receiveRelease(Line line) {
    if (line.number("errno") != 0) {
      noteLoss(line.text("reason"));
    }
    leaveChannel();
  }

  private void leaveChannel() {
    if (channel.feed.leave(this)) {
      Tasks.leave(task, realPath);
    }
    ended.complete(null);
  }

  private CompletableFuture<Void> startCall(String verb, String arguments) {
    boolean isFirst = call == null || call.id() == Integer.MAX_VALUE;
    Call next = new Call(isFirst ? GET_ID + 1 : call.id() + 1, new CompletableFuture<>());
    call = next;
    channel.outbox.send(verb + " tag=" + tag + " id=" + next.id() + " " + arguments);
    return next.outcome();
  }

  private void endCall(Line line) {
    Call latest = call;
    if (latest == null || line.number("id") != latest.id()) {
      return;
    }
    if (line.number("errno") == 0) {
      latest.outcome().complete(null);
    } else {
      latest.outcome().completeExceptionally(Errno.exception(line.number("errno")));
    }
  }

  /** With "ivclose", the daemon marks the value if the lock is lost. */
  private String modeAndMark() {
    if (request.options().isShared()) {
      return "pr";
    }
    return request.marksOnError() ? "ex,ivclose" : "ex";
  }

  /** These options make the next holder wait for us after a revocation or a shutdown. */
  private String noticeOption() {
    boolean hasTtl = request.options().ttl().isPresent();
    if (!request.isLeader()) {
      return hasTtl ? "" : ",notice";
    }
    return hasTtl ? ",leader" : ",grace=" + spell(Feed.LEADER_GRACE.toNanos());
  }

  /** Rounds up, so that a short wait does not become a try-lock. */
  private static String spell(long nanos) {
    return (nanos + 999_999) / 1_000_000 + "ms";
  }

  private enum Phase {
    QUEUED,
    HELD,
    RELEASING
  }

  private record Call(int id, CompletableFuture<Void> outcome) {}
}
