package io.github.lockfs;

/** The listing of one subject in a {@link FakeLocks}, for the followers of any or all keys. */
final class FakeListing {
  final Publisher publisher = new Publisher(this::publish, () -> {});

  private final Listing.Builder files = new Listing.Builder();

  /** Sets a file's entry, or removes it if the holder is null. */
  synchronized void set(String name, Holder holder) {
    files.set(name, holder);
    publish();
  }

  private synchronized void publish() {
    publisher.publish(files.build(), publisher.lastTicket());
  }
}
