/** The parts that run a node on a real machine. See the README. */

export { formatAddress, tryParseAddress } from '@cordillera/rpc'
export {
  type CacheSizes,
  EMBEDDED_MEMORY_MIB,
  embeddedCacheSizes,
  MEMORY_MIB_MAX,
  MEMORY_MIB_MIN,
  serverCacheSizes,
} from './config/cache-sizes.js'
export { decodeTextStream } from './config/decode-text.js'
export { type DiskPlan, planDisk, UNLIMITED_DISK } from './config/disk-plan.js'
export { type MemoryPlan, planMemory } from './config/memory-plan.js'
export {
  backupSettings,
  certSettings,
  clientSettings,
  demoSettings,
  importSettings,
  settingNames,
  startSettings,
} from './config/setting-values.js'
export {
  CONFIG_SETTING,
  flagOf,
  parseValue,
  readVariable,
  resolveSettings,
  type SettingTable,
  type SettingValues,
} from './config/settings.js'
export { readSettingsFile } from './config/settings-file.js'
export { type StartConfig, startConfigOf } from './config/start-config.js'
export { refuseStrayCharacters } from './config/stray-characters.js'
export { readToken, TokenFile } from './config/token-file.js'
export { claimDirectory, directoryError } from './directory/claim-directory.js'
export {
  deleteOwnEntries,
  holdsDatabase,
  isLevelDb,
  LOG,
  listEntries,
  listSiblingStores,
  RUN,
  refuseForeignContents,
  refuseInnerStore,
  storePath,
} from './directory/directory-contents.js'
export { DirectoryLossDetector } from './directory/directory-loss-detector.js'
export { describeOwner, type Owner, SHARING, tryReadOwner, writeOwner } from './directory/owner-file.js'
export { explainOpenFailure, invalidConfig, isError, lackOfSpaceIn, messageOf } from './errors.js'
export { CheckedLevel } from './leveldb/checked-level.js'
export { ClassicLevelEngine } from './leveldb/classic-level-engine.js'
export { type ForeignPages, type ForeignSpan, type ReadPages, withForeignDatabase } from './leveldb/foreign-database.js'
export { createTemporaryFolder, type TemporaryFolder } from './leveldb/temporary-folder.js'
export { SocketOwnerGuard } from './loopback/socket-owner-guard.js'
export { type MachineSettings, planMachine } from './machine/machine-plan.js'
export { PLAN_VARIABLE } from './machine/messages.js'
export { assertFirstStore, deleteIfRetired, markRetired, markRetiring } from './machine/stores.js'
export { Supervisor } from './machine/supervisor.js'
export { SupervisorLink } from './machine/supervisor-link.js'
export { availableCores, busyMeter } from './platform/available-cores.js'
export { readText } from './platform/control-groups.js'
export { syncFile } from './platform/descriptor-handle.js'
export { readOpenFilesMax } from './platform/descriptor-limits.js'
export { lockDirectory } from './platform/directory-lock.js'
export { FileSystemDisk, makeDirectory, syncDirectory } from './platform/file-system-disk.js'
export { rename } from './platform/held-by-others.js'
export { clearInterval, clearTimeout, delay, setImmediate, setInterval, setTimeout } from './platform/host-timers.js'
export type { LogLevel } from './platform/log-level.js'
export { logWriterTo } from './platform/non-blocking-log-writer.js'
export { PauseAwareClock } from './platform/pause-aware-clock.js'
export { createPinoLogger } from './platform/pino-logger.js'
export { availableBytes, processMemory } from './platform/process-memory.js'
export { hasSpareDescriptors } from './platform/spare-descriptors.js'
export { SystemClock } from './platform/system-clock.js'
export { systemRandom } from './platform/system-random.js'
export { measureVolume, volumeBytesAt } from './platform/volume.js'
export { startWithRepair } from './startup/accept-damage.js'
export { DataDirectory, type NodeDirectory } from './startup/data-directory.js'
export { failureOf, type LastExit, LastExitFile } from './startup/last-exit.js'
export { loadConsole } from './startup/load-console.js'
export { loadStartNode } from './startup/load-start.js'
export { MemoryDirectory } from './startup/memory-directory.js'
export { readMemoryKills, reportFatalErrors } from './startup/memory-monitor.js'
export { openReadOnlyDirectory } from './startup/read-only-directory.js'
export { type StartedNode, startNode } from './startup/start.js'
export { type RunningNode, startInDirectory } from './startup/start-in-directory.js'
export { commonName, expiryMs, hostsOf } from './tls/certificates.js'
export { loadCaDirectory, loadClientTls, loadTls } from './tls/load-tls.js'
export { readCertificates } from './tls/tls-directory.js'
export { release, version } from './version.js'
