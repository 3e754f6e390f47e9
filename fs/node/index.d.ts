/// <reference types="node" />

/** A non-empty string. An integer is the same key as its decimal digits. */
export type Key = string | number | bigint;

/** An array or another collection of keys, but not a string. */
export type Keys = Iterable<Key> & object;

export interface LocksOptions {
	/** Keep each key's file and value. By default, they are deleted with the key's last lock. */
	keepValues?: boolean | undefined;
	/** Leave the check of the mount to the first lock, so that a server can start without it. */
	lazy?: boolean | undefined;
}

export interface LeadOptions {
	/** Cancels the wait, and later aborts the lock's own signal. It does not release the lock. */
	signal?: AbortSignal | undefined;
}

export interface LockOptions extends LeadOptions {
	/** Share the lock with other shared holders. By default, it is exclusive. */
	shared?: boolean | undefined;
	/** How long to wait, in milliseconds. 0 is a try-lock. By default, there is no limit. */
	timeout?: number | undefined;
	/** The lock is lost this many milliseconds after it is granted. By default, it never expires. */
	ttl?: number | undefined;
}

/** A lock that is held. */
export interface Lock {
	/** The fencing token, higher than that of every earlier holder; 0n for a shared lock. */
	readonly token: bigint;
	/** Aborted with a LostError when the lock is lost. Stop working then. */
	readonly signal: AbortSignal;
	/** The key's value, which nobody else can change while the lock is held. */
	readonly value: Buffer;
	/**
	 * False if an earlier holder was killed, was revoked or lost its host, and nobody has set
	 * the value since. It is undefined if the daemon is older than 0.9.
	 */
	readonly valid: boolean | undefined;
	/** Commits a new value, which needs an exclusive lock. After a failure, lock the key again. */
	setValue(value: string | Uint8Array): Promise<void>;
	/**
	 * Calls `work` as part of this lock's task, as `using` does, and keeps the lock. If this is the
	 * lock of a directory, only such work can take the keys below it.
	 */
	run<T>(work: () => T): T;
	/** Releases the lock, and rejects with a LostError if it was lost. */
	release(): Promise<void>;
	/** The same as release, for `await using`. */
	[Symbol.asyncDispose](): Promise<void>;
}

/** The locks of several keys, which were taken together. */
export interface LockSet {
	/** Aborted with a LostError when any of the locks is lost. The others stay held. */
	readonly signal: AbortSignal;
	/** Returns the lock of one of the keys, with its own token and value. */
	get(key: Key): Lock;
	/** Calls `work` as part of these locks' task; see Lock.run. */
	run<T>(work: () => T): T;
	/** Releases all locks, and rejects with a LostError if any was lost. */
	release(): Promise<void>;
	/** The same as release, for `await using`. */
	[Symbol.asyncDispose](): Promise<void>;
}

/** A directory with one lock per key. Locks are not reentrant. */
export class Locks {
	/** Creates the directory if it is missing. Unless `lazy` is set, it blocks, so call it early. */
	constructor(directory: string, options?: LocksOptions);

	/** Holds the key's lock while `work` runs. Rejects with a LostError if the lock was lost. */
	using<T>(key: Key, work: (lock: Lock) => T | Promise<T>): Promise<T>;
	using<T>(key: Key, options: LockOptions, work: (lock: Lock) => T | Promise<T>): Promise<T>;

	/** Takes the key's lock. It keeps the process alive until you release it. */
	acquire(key: Key, options?: LockOptions): Promise<Lock>;

	/** Holds the locks of several keys while `work` runs; see acquireAll. */
	usingAll<T>(keys: Keys, work: (locks: LockSet) => T | Promise<T>): Promise<T>;
	usingAll<T>(
		keys: Keys,
		options: LockOptions,
		work: (locks: LockSet) => T | Promise<T>,
	): Promise<T>;

	/**
	 * Takes the locks of several keys under one timeout, all or none. Two such calls cannot deadlock,
	 * whatever the order of their keys. Duplicates count once.
	 */
	acquireAll(keys: Keys, options?: LockOptions): Promise<LockSet>;

	/**
	 * Calls `work` once this process is the leader, and returns its result. `work` must stop when
	 * the lock's signal aborts, on a loss or when the daemon shuts down. The process then campaigns
	 * again, also through a partition or a daemon restart, and calls `work` when it is elected.
	 */
	lead<T>(key: Key, work: (lock: Lock) => T | Promise<T>): Promise<T>;
	lead<T>(key: Key, options: LeadOptions, work: (lock: Lock) => T | Promise<T>): Promise<T>;

	/** Reports whether anybody holds the key's lock. Use it for display: the answer can be stale. */
	locked(key: Key): Promise<boolean>;

	/** Reads the key's value without its lock. The result is empty if there is no value. */
	readValue(key: Key): Promise<Buffer>;
}

/**
 * A stand-in for Locks in unit tests, which needs no mount and works on any system. Its locks
 * exclude only the callers that use the same instance.
 */
export class FakeLocks extends Locks {
	constructor(options?: LocksOptions);
	/** Makes the holders of a key lose their locks, as they would in a partition. */
	revoke(key: Key): void;
}

/** Returns the name of a key's file, which is the same in every language. */
export function keyName(key: Key): string;

/** The base of this package's errors. Others, such as a missing permission, come from node:fs. */
export class LockError extends Error {}
/** A try-lock (timeout: 0) would have had to wait. */
export class BusyError extends LockError {}
/** The lock was not granted within the timeout. */
export class LockTimeoutError extends LockError {}
/** The lock was lost while it was held, so another process may have taken it. */
export class LostError extends LockError {}
/** The directory is not on a lockfs mount with the `lock` view. */
export class NotMountedError extends LockError {}
/** This host cannot grant locks right now, because its daemon or its cluster is down. */
export class DisconnectedError extends LockError {}
