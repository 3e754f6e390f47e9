/**
 * A cluster-wide lock per key, and leader election, on a lockfs mount.
 *
 * <pre>{@code
 * Locks orders = Locks.in(Path.of("/locks/orders"));
 * try (HeldLock lock = orders.lock(orderId, Duration.ofSeconds(5))) {
 *   charge(orderId, lock.token());
 * }
 * }</pre>
 *
 * <p>Start with {@link io.github.lockfs.Locks}, and use {@link io.github.lockfs.FakeLocks} in unit
 * tests. All types are thread-safe. No argument may be null, and no method returns null.
 */
package io.github.lockfs;
