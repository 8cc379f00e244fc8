import type { Buffer } from 'node:buffer'
import type { Clock, Key, Random, Version } from '@cordillera/base'
import type { DatabaseStore, SpanAdminClient } from '@cordillera/database'
import type { KeySpan } from '@cordillera/ranges'

/** A database that can be backed up. */
export interface SourceStore extends Pick<DatabaseStore, 'openSnapshot' | 'scan' | 'splitByRange' | 'sync'> {
  readonly spans: Pick<SpanAdminClient, 'approximateBytes'>
  /** A standalone node has nowhere to spread ranges to, and shares its thread with the caller. */
  readonly isStandalone: boolean
  readonly config: Pick<ClusterConfig, 'clusterId' | 'readConfig' | 'recordBackup'>
}

/** A database that can also be followed and restored. */
export interface BackupStore extends SourceStore, Pick<DatabaseStore, 'checkWritable' | 'watch'> {
  readonly spans: Pick<SpanAdminClient, 'approximateBytes' | 'presplit' | 'resetHistory'>
  readonly config: ClusterConfig
  /** Writes a batch, even to the keyspaces of add-ons. */
  readonly restore: DatabaseStore['write']
}

/** With TLS, the calls need the role `admin`. They do not wait through an outage. */
export interface ClusterConfig {
  readonly clusterId: string
  nodeCount(): number
  /**
   * Settings, users, roles and keyspaces at a version that an open snapshot keeps, as JSON. Its
   * `changedAt` is the version of the last change to the first three. Nodes of 0.1.0 leave it out.
   */
  readConfig(at: Version): Promise<string>
  /** Resolves to the names of the things that it wrote, or would have written. */
  writeConfig(write: { config: string; replaces: boolean; isDryRun: boolean }): Promise<readonly string[]>
  recordBackup(at: Version): Promise<unknown>
  /** Lets the cluster notice when `follow` stops. Without a keyspace, it also counts as a backup. */
  recordFollow(mark: { keyspace: string | null; upTo: Version }): Promise<unknown>
}

/** The machine that holds the backups. */
export interface BackupHost {
  readonly clock: Clock
  readonly random: Random
  readonly files: BackupFiles
  readonly codec: BackupCodec
  openScratch(): Promise<ScratchMap>
  /**
   * Lets `files.read` find these files even after their deletion, until the returned function is
   * called. It skips those that it cannot open, and never rejects.
   */
  holdOpen(paths: readonly string[]): Promise<() => Promise<void>>
}

/** All calls reject with coded errors. Changed names are durable only after `syncFolder`. */
export interface BackupFiles {
  /** Empty if the folder is missing. */
  list(folder: string): Promise<string[]>
  /** Undefined if the file is missing. Refuses a larger file, and anything but a regular one. */
  read(path: string, bytesMax: number): Promise<Buffer | undefined>
  /** Creates or replaces a file, and syncs its contents. */
  write(path: string, bytes: Uint8Array): Promise<void>
  /** Resolves to false if a hard link is not possible. */
  tryLink(from: string, to: string): Promise<boolean>
  /** Also creates its parents, and makes the new names durable. */
  makeFolder(path: string): Promise<void>
  rename(from: string, to: string): Promise<void>
  /** Removes a file, or a folder with its contents. It may be missing. */
  remove(path: string): Promise<void>
  syncFolder(path: string): Promise<void>
  /** Both figures are infinite if they are unknown. */
  measureVolume(folder: string): Promise<{ readonly sizeBytes: number; readonly freeBytes: number }>
}

/** These are asynchronous, so that a backup does not block the application's thread. */
export interface BackupCodec {
  gzip(bytes: Uint8Array): Promise<Buffer>
  /** Rejects as soon as the output exceeds `bytesMax`. */
  gunzip(bytes: Uint8Array, bytesMax: number): Promise<Buffer>
  /** 64 hex digits. */
  sha256(bytes: Uint8Array): Promise<string>
}

/** A temporary sorted map on disk. */
export interface ScratchMap {
  write(entries: readonly (readonly [Key, Uint8Array])[]): Promise<void>
  /** Yields the values of a span in key order, in pages of about `pageBytes`. */
  read(span: KeySpan, pageBytes: number): AsyncIterable<readonly Uint8Array[]>
  /** Deletes everything. */
  close(): Promise<void>
}
