package io.github.lockfs;

import java.io.IOException;
import java.nio.file.AccessDeniedException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Map;

/** Finds out what is in the way of a call that was refused, for {@link Failures}. It blocks. */
final class Refusals {
  private Refusals() {}

  /** Returns a failure with the same errno that names the obstacle, or else the failure itself. */
  static IOException explain(Path path, IOException failure) {
    try {
      return Errno.of(failure) == Errno.EACCES ? describeOwner(path, failure) : failure;
    } catch (IOException e) {
      return failure;
    }
  }

  /** Describes the path, or its closest parent that this user can see. */
  private static IOException describeOwner(Path path, IOException failure) throws IOException {
    Path closest = path;
    while (!Files.exists(closest) && closest.getParent() != null) {
      closest = closest.getParent();
    }
    Map<String, Object> facts = Files.readAttributes(closest, "unix:mode,uid,gid");
    int mode = (Integer) facts.get("mode") & Directory.PERMISSION_BITS;
    Object user = Files.getAttribute(Path.of("/proc/self"), "unix:uid");
    String advice =
        "%s has mode %04o and owner %s:%s, so give user %s access with chown or chmod"
            .formatted(closest, mode, facts.get("uid"), facts.get("gid"), user);
    IOException explained = new AccessDeniedException(path.toString(), null, advice);
    explained.initCause(failure);
    return explained;
  }
}
