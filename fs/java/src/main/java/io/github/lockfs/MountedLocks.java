package io.github.lockfs;

/** The locks of a directory on a mount. */
final class MountedLocks extends AbstractLocks {
  private final Directory directory;

  MountedLocks(Directory directory) {
    this.directory = directory;
  }

  @Override
  Acquisition start(Request request) {
    return MountedAcquisition.start(directory, request);
  }

  @Override
  Publisher follow(Subject subject, String name) {
    return MountedListing.join(directory, subject, name);
  }

  @Override
  Member newMember(String name, byte[] value) {
    return new MountedMember(directory, name, value);
  }

  @Override
  Object scope() {
    return directory.path();
  }

  @Override
  public String toString() {
    return "Locks[" + directory.path() + "]";
  }
}
