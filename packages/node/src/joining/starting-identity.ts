import { CordilleraError, type Random } from '@cordillera/base'
import type { BootstrapConfig } from '../config.js'
import type { Identity } from './identity.js'

/**
 * The identity with which a process starts, given the stored one and the flags.
 *
 * A node without a bootstrap document follows new flags, so that a wrong list can be corrected.
 * It has promised nothing, so this is as safe as starting with an empty directory.
 */
export function startingIdentity(former: Identity | undefined, flags: BootstrapConfig, random: Random): Identity {
  const incarnation = (former?.incarnation ?? 0) + 1
  if (former !== undefined && !followsFlags(former, flags)) return { ...former, incarnation }
  if (flags.kind === 'none') {
    throw new CordilleraError('CONFIG_INVALID', {
      detail: 'the data directory is empty; pass --init to create a cluster, or --join to join one',
    })
  }
  const token = (former && tokenOf(former)) ?? randomHex(random)
  if (flags.kind === 'join') return { phase: 'joining', incarnation, token }
  const { nodes, ranges, evidence } = flags
  const kept = former?.phase === 'founding' && former.nodes === nodes && former.evidence === evidence
  return {
    phase: 'founding',
    incarnation,
    clusterId: token,
    nodes,
    ranges,
    evidence,
    places: kept ? former.places : [],
  }
}

/**
 * A bootstrap node's token is the id of the cluster it would create. A node with a document
 * needs none.
 */
export function tokenOf(identity: Identity): string | undefined {
  if (identity.phase === 'joining') return identity.token
  return identity.phase === 'founding' ? identity.clusterId : undefined
}

/**
 * A joiner never starts to bootstrap without evidence, and a node that needs none keeps its plan.
 */
export function followsFlags(identity: Identity, flags: BootstrapConfig): boolean {
  if (flags.kind === 'none') return false
  if (identity.phase === 'joining') return flags.kind === 'join' || flags.evidence !== 'none'
  return identity.phase === 'founding' && identity.evidence !== 'none'
}

function randomHex(random: Random): string {
  return Array.from({ length: 4 }, () => random.u32().toString(16).padStart(8, '0')).join('')
}
