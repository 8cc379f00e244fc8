/** The package's README describes each kind of fault. */
export const NETWORK_FAULTS = ['partition', 'halves', 'bridge', 'one-way', 'isolate', 'slow', 'clog', 'reset'] as const
export const SLOW_NETWORK_FAULTS = ['narrow', 'slow-lookup'] as const
export const PROCESS_FAULTS = ['kill', 'kill-all', 'close', 'pause', 'drift', 'clock-jump'] as const
export const DISK_FAULTS = [
  'power-loss',
  'power-loss-all',
  'stall',
  'slow-disk',
  'disk-error',
  'disk-full',
  'rot',
  'wipe',
  'old-image',
  'state-error',
  'state-stall',
  'identity-error',
  'state-rot',
] as const
export const COMMANDS = ['move', 'split', 'merge', 'decommission', 'transfer'] as const
export const UPGRADE_STEPS = ['upgrade', 'step-back', 'hold', 'finalize'] as const
export const FAULT_KINDS = [
  ...NETWORK_FAULTS,
  ...PROCESS_FAULTS,
  ...DISK_FAULTS,
  ...COMMANDS,
  ...UPGRADE_STEPS,
  ...SLOW_NETWORK_FAULTS,
  'depose',
] as const
export type FaultKind = (typeof FAULT_KINDS)[number]

/** A profile selects the kinds of faults and of clients. See `drawOptions`. */
export const PROFILES = [
  'calm',
  'network',
  'disk',
  'crash',
  'swarm',
  'upgrade',
  'locks',
  'etcd',
  'counters',
  'lone',
] as const
export type Profile = (typeof PROFILES)[number]
