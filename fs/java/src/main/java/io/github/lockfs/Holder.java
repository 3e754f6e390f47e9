package io.github.lockfs;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.util.Arrays;
import java.util.Objects;

/**
 * A leader or a member, as its followers see it. It is immutable.
 *
 * @param value what it has published, such as its address; empty until a leader has set one
 * @param host the name of its host
 * @param pid its process ID
 * @param token its fencing token
 */
public record Holder(byte[] value, String host, long pid, long token) {
  /**
   * Creates a holder with a copy of the value.
   *
   * @param value what it has published
   * @param host the name of its host
   * @param pid its process ID
   * @param token its fencing token
   */
  public Holder {
    value = value.clone();
    Objects.requireNonNull(host);
  }

  /** Returns the entry for a list of values, which names no holders. */
  static Holder ofValue(byte[] value) {
    return new Holder(value, "", 0, 0);
  }

  /**
   * Returns what the holder has published.
   *
   * @return a copy of the value
   */
  @Override
  public byte[] value() {
    return value.clone();
  }

  @Override
  public boolean equals(Object other) {
    return other instanceof Holder that
        && Arrays.equals(value, that.value)
        && host.equals(that.host)
        && pid == that.pid
        && token == that.token;
  }

  @Override
  public int hashCode() {
    return Objects.hash(Arrays.hashCode(value), host, pid, token);
  }

  @Override
  public String toString() {
    return "Holder[value=%s, host=%s, pid=%s, token=%s]"
        .formatted(new String(value, UTF_8), host, pid, token);
  }
}
