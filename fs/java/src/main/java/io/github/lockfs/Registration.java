package io.github.lockfs;

import java.util.Optional;

/** Keeps a member listed until it is closed, or the JVM exits; see {@link Locks#register}. */
public interface Registration extends AutoCloseable {
  /**
   * Tells why the latest attempt to register or renew has failed. That is a {@link
   * LockBusyException} if the name is taken, and a {@link DisconnectedException} or {@link
   * NotMountedException} in an outage. If the check has thrown an exception, that is the cause.
   * There is also an error before the first attempt has ended, and after {@link #close}.
   *
   * @return the reason, or nothing if the latest attempt has listed the member
   */
  Optional<LockException> error();

  /**
   * Takes the member off the list, and interrupts a running check. It waits until the cluster has
   * removed the member, but for at most 2 seconds. An interrupt has no effect, and stays pending.
   * Followers need a moment more, so keep serving for a few seconds.
   */
  @Override
  void close();
}
