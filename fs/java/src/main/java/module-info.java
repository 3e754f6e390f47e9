/** A cluster-wide lock per key, on a lockfs mount. Start with {@link io.github.lockfs.Locks}. */
module io.github.lockfs {
  exports io.github.lockfs;
}
