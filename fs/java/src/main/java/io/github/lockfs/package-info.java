/**
 * A cluster-wide lock per key, leader election and service discovery, on a lockfs mount.
 *
 * <pre>{@code
 * Locks orders = Locks.in(Path.of("/locks/orders"));
 * Receipt receipt =
 *     orders.withLock(orderId, Duration.ofSeconds(5), lock -> charge(orderId, lock.token()));
 * }</pre>
 *
 * <p>Start with {@link io.github.lockfs.Locks}, and use {@link io.github.lockfs.FakeLocks} in unit
 * tests. All types are thread-safe. No argument may be null, and no method returns null unless
 * your own callback does.
 */
package io.github.lockfs;
