/// <reference types="node" />

/** A non-empty string. An integer is the same key as its decimal digits. */
export type Key = string | number | bigint;

/** An array or another collection of keys, but not a string. */
export type Keys = Iterable<Key> & object;

/** Null, concurrent read, concurrent write, protected read, protected write and exclusive. */
export type Mode = "nl" | "cr" | "cw" | "pr" | "pw" | "ex";
export type ModeName = Mode | Uppercase<Mode>;

export interface LocksOptions {
	/**
	 * Keep each key's file even if it has no value, and a leader's value beyond its term. A new key is
	 * then valid. Other values are kept in any case.
	 */
	keepValues?: boolean | undefined;
	/** Leave the check of the mount to the first call, so that a server can start without it. */
	lazy?: boolean | undefined;
}

export interface LeadOptions {
	/** The lock is lost this many milliseconds after its grant or renewal. By default, it never is. */
	ttl?: number | undefined;
	/** Ends the campaign. It also aborts a leader's own signal, but does not release the lock. */
	signal?: AbortSignal | undefined;
	/** Fail with a DeadlockError if such requests wait for each other in a cycle. */
	detectDeadlocks?: boolean | undefined;
	/**
	 * By default, the value is marked invalid unless the work returns, you call `release`, or a block
	 * with `await using` ends. Pass false to mark it only if its holder is killed or revoked. If you
	 * pass true, `await using` marks it too, unless you have called `release`. A slot's value is marked
	 * only if you pass true.
	 */
	invalidateOnError?: boolean | undefined;
}

export interface SlotOptions extends LeadOptions {
	/** Cancels the wait. It has no effect once the lock is granted. */
	signal?: AbortSignal | undefined;
	/** How long to wait, in milliseconds. 0 is a try-lock. By default, there is no limit. */
	timeout?: number | undefined;
}

export interface LockOptions extends SlotOptions {
	/** Share the lock with other shared holders, as `mode: "pr"` does. */
	shared?: boolean | undefined;
	/** The default is "ex". */
	mode?: ModeName | undefined;
}

export interface DirectoryOptions extends LockOptions {
	/** It has no effect: only the DirectoryLock itself can take the directory's keys. */
	inherit?: false | undefined;
}

export type SlotsOptions = Pick<LocksOptions, "lazy">;

export interface ConvertOptions {
	/** How long to wait, in milliseconds. 0 does not wait. By default, there is no limit. */
	timeout?: number | undefined;
	/** Cancels the wait. */
	signal?: AbortSignal | undefined;
}

export interface WatchOptions {
	/** Ends the iteration, without an error. */
	signal?: AbortSignal | undefined;
}

export interface RegisterOptions {
	/**
	 * How many milliseconds the member stays listed if the event loop is blocked, the process is
	 * stopped or the check hangs. The default is 10000.
	 */
	ttl?: number | undefined;
	/**
	 * The member is listed only while this returns, or resolves to, a truthy value. It is called four
	 * times per TTL, and at least once a second while it fails. If it has no result one TTL after the
	 * last, it counts as failed, its signal aborts, and it is called again.
	 */
	check?: ((context: { signal: AbortSignal }) => unknown) | undefined;
	/** Closes the registration. */
	signal?: AbortSignal | undefined;
}

/** Keeps a member listed. It does not keep the process alive. */
export interface Registration {
	/**
	 * It is null if the last attempt to register or renew has succeeded, and otherwise the reason: a
	 * BusyError if the name is taken, a DisconnectedError or NotMountedError in an outage, or another
	 * error, as before the first attempt, while the check fails, and after `close`.
	 */
	readonly error: Error | null;
	/**
	 * Takes the member off the list, and waits up to 2 s for the cluster. It never rejects. Followers
	 * need a moment more, so keep serving for a few seconds.
	 */
	close(): Promise<void>;
	/** For `await using`. */
	[Symbol.asyncDispose](): Promise<void>;
}

export interface Holder {
	readonly mode: Mode;
	readonly host: string;
	/** It is 0 if the daemon does not know the process. */
	readonly pid: number;
	readonly command: string;
	readonly token: bigint;
	readonly since: Date;
}

export interface Status {
	/** Up to 1,000 holders, without those in NL. */
	readonly holders: Holder[];
	/** The number of requests that are waiting. */
	readonly waiters: number;
}

export interface Leader {
	/** It is empty until this leader has set it, so it is never a former leader's. */
	readonly value: Buffer;
	readonly host: string;
	readonly pid: number;
	readonly token: bigint;
}

/** A lock that is held. */
export interface Lock {
	readonly mode: Mode;
	/** The fencing token, higher than that of every earlier holder; 0n in modes below PW. */
	readonly token: bigint;
	/** Aborted with a LostError when the lock is lost. Stop working then. */
	readonly signal: AbortSignal;
	/**
	 * Aborted once the lock blocks a request, which may be from the start, and also with `signal`. It
	 * is only a hint, so you keep the lock. Read this property again after a conversion.
	 */
	readonly wanted: AbortSignal;
	/** The key's value, which nobody else can change while it is held in PR, PW or EX. */
	readonly value: Buffer;
	/**
	 * False if an earlier holder did not finish, and nobody has set the value since. Without
	 * `keepValues`, a key that has no value starts as invalid, because nothing is known of its last
	 * holder.
	 */
	readonly valid: boolean;
	/**
	 * Commits a new value, which needs PW or EX. It outlasts the lock, unless that is a leader's and
	 * `keepValues` is not set. After a failure, lock the key again.
	 */
	setValue(value: string | Uint8Array): Promise<void>;
	/**
	 * Restarts the TTL of a lock that was taken with one, or rejects with a LostError if it is too
	 * late. The lock then lasts for `ttl` milliseconds from now, by default those of its request.
	 * Call it from the loop that does the work, because a timer would outlive a hang.
	 */
	renew(ttl?: number): Promise<void>;
	/**
	 * Changes the mode without releasing the lock, and refreshes `value`, `valid` and `token`. If it
	 * fails, the lock keeps its mode. Of two readers that both upgrade, one gets a DeadlockError.
	 */
	convert(mode: ModeName, options?: ConvertOptions): Promise<void>;
	/** Releases the lock, and rejects with a LostError if it was lost. */
	release(): Promise<void>;
	/** For `await using`. It cannot tell whether the block has thrown; see `invalidateOnError`. */
	[Symbol.asyncDispose](): Promise<void>;
}

/**
 * Takes keys under a DirectoryLock, from any callback. Two of its requests for a key exclude each
 * other as usual. A new request fails with a LostError once the DirectoryLock is lost, and with a
 * LockError once it is released.
 */
export type Sublocks = Pick<Locks, "using" | "acquire" | "usingAll" | "acquireAll">;

/** The lock on a directory, which can itself take the directory's keys. */
export interface DirectoryLock extends Lock, Sublocks {
	/** Returns the same calls for the keys of a directory below this one. */
	within(subdirectory: Locks): Sublocks;
}

/** One of a semaphore's slots. */
export interface SlotLock extends Omit<Lock, "convert"> {
	/** From 1 to the number of slots. */
	readonly slot: number;
}

/** The locks of several keys, which were taken together. */
export interface LockSet {
	/** Aborted with a LostError when any of the locks is lost. The others stay held. */
	readonly signal: AbortSignal;
	/** Returns the lock of one of the keys, with its own token and value. */
	get(key: Key): Lock;
	/** Renews each of the locks; see Lock.renew. */
	renew(ttl?: number): Promise<void>;
	/** Releases all locks, and rejects with a LostError if any was lost. */
	release(): Promise<void>;
	/** For `await using`. It cannot tell whether the block has thrown; see `invalidateOnError`. */
	[Symbol.asyncDispose](): Promise<void>;
}

/** A directory with one lock per key. Locks are not reentrant. */
export class Locks {
	/**
	 * Creates the directory if it is missing, which blocks. With `lazy`, the first lock does that.
	 * Calls that only look create nothing, and treat a missing directory as empty.
	 */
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

	/** Holds a lock on the whole directory while `work` runs; see acquireDirectory. */
	usingDirectory<T>(work: (lock: DirectoryLock) => T | Promise<T>): Promise<T>;
	usingDirectory<T>(
		options: DirectoryOptions,
		work: (lock: DirectoryLock) => T | Promise<T>,
	): Promise<T>;

	/**
	 * Takes a lock on the whole directory. Take its keys through that lock, because all other requests
	 * wait. One that comes from the callback of `usingDirectory` gets a DeadlockError within 10 s.
	 */
	acquireDirectory(options?: DirectoryOptions): Promise<DirectoryLock>;

	/**
	 * Calls `work` once this process is the leader, and returns its result. `work` must stop when
	 * the lock's signal aborts, on a loss or when the daemon shuts down. The process then campaigns
	 * again, also through a partition, a daemon restart or a lack of descriptors, and calls `work`
	 * when it is elected. Without `keepValues`, a value that the leader sets ends with its term.
	 * With a `ttl`, a leader that stops calling `renew` is replaced, and nobody waits for it then.
	 * After `options.signal` has aborted, `renew` works until 2 s after its next call, and then rejects
	 * with a LostError. If `work` passes that on, `lead` rejects with the signal's reason.
	 */
	lead<T>(key: Key, work: (lock: Lock) => T | Promise<T>): Promise<T>;
	lead<T>(key: Key, options: LeadOptions, work: (lock: Lock) => T | Promise<T>): Promise<T>;

	/**
	 * Lists a key as a member of the directory, with a value such as its address, until the
	 * registration is closed or the process exits. It returns immediately, and throws only for an
	 * invalid argument, such as an empty value. It registers as soon as the daemon is up, the check
	 * passes and the name is free, and again after an outage. A member excludes locks on its own key,
	 * but not on its directory.
	 */
	register(key: Key, value: string | Uint8Array, options?: RegisterOptions): Registration;

	/** Reports whether anybody holds the key's lock. Use it for display: the answer can be stale. */
	locked(key: Key): Promise<boolean>;

	/** Reads the key's value without its lock. The result is empty if there is no value. */
	readValue(key: Key): Promise<Buffer>;

	/** Says who holds the key, and how many wait for it. The answer can be stale. */
	status(key: Key): Promise<Status>;

	/**
	 * Yields the key's value, and then each new one, but may skip some. It yields null once if this
	 * host cannot know the value, as in a partition, and continues when it can.
	 */
	watch(key: Key, options?: WatchOptions): AsyncGenerator<Buffer | null, void, undefined>;

	/** Is like watch, but yields the key's leader, or null if there is none or it is unknown. */
	observe(key: Key, options?: WatchOptions): AsyncGenerator<Leader | null, void, undefined>;

	/** Is like watch, for the values of all keys that have one. Each Map shows a single moment. */
	watchAll(options?: WatchOptions): AsyncGenerator<Map<string, Buffer> | null, void, undefined>;

	/**
	 * Is like watchAll, for the members; see `register`. The holder of a key also counts as one once
	 * it has set the value. An outage ends its lock, so it then stays listed for one session TTL.
	 */
	observeAll(options?: WatchOptions): AsyncGenerator<Map<string, Leader> | null, void, undefined>;
}

/** A counting semaphore, shared with the other languages and with `lockfs run --slots`. */
export class Slots {
	/** Creates the directory if it is missing. If it has another number of slots, the lower applies. */
	constructor(directory: string, count: number, options?: SlotsOptions);

	/** Holds a slot while `work` runs. Rejects with a LostError if the slot was lost. */
	using<T>(work: (lock: SlotLock) => T | Promise<T>): Promise<T>;
	using<T>(options: SlotOptions, work: (lock: SlotLock) => T | Promise<T>): Promise<T>;

	/** Takes a slot. It keeps the process alive until you release it. */
	acquire(options?: SlotOptions): Promise<SlotLock>;

	/** Is like Locks.status, for all slots. The holders are in the order of their slots. */
	status(): Promise<Status>;
}

/**
 * A stand-in for Locks in unit tests, which needs no mount and works on any system. Its locks
 * exclude only the callers that use the same instance.
 */
export class FakeLocks extends Locks {
	constructor(options?: LocksOptions);
	/**
	 * Makes the holders of a key lose their locks, as they would in a partition. A member is removed
	 * until its next renewal.
	 */
	revoke(key: Key): void;
	/** Does the same to the holders of the directory. */
	revokeDirectory(): void;
}

/** A stand-in for Slots in unit tests. */
export class FakeSlots extends Slots {
	constructor(count: number);
	/** Makes the holder of a slot lose it. */
	revoke(slot: number): void;
}

/** Returns the name of a key's file, which is the same in every language. */
export function keyName(key: Key): string;

/** The base of this package's errors. Others, such as a missing permission, come from node:fs. */
export class LockError extends Error {}
/** A try-lock (timeout: 0) would have had to wait, or a member's name is taken. */
export class BusyError extends LockError {}
/** The lock was not granted within the timeout. */
export class LockTimeoutError extends LockError {}
/** The lock was lost while it was held, so another process may have taken it. */
export class LostError extends LockError {}
/** The directory is not on a lockfs mount with the `lock` view. */
export class NotMountedError extends LockError {}
/** This host cannot grant locks right now, because its daemon or its cluster is down. */
export class DisconnectedError extends LockError {}
/** The request or conversion was refused to break a deadlock. You keep your other locks. */
export class DeadlockError extends LockError {}
/** This host's daemon, or its cluster's format level, is too old for this package. */
export class UnsupportedError extends LockError {}
