import { assert, InvariantViolation } from '@cordillera/base'
import { ENTRY_HEADER_BYTES } from '@cordillera/raft-core'
import { checkWriteBlock, decodeAdminCommand, decodeReplicaChanges } from '@cordillera/ranges'

/** The bytes that a leader is about to propose. `entry` begins with room for its header. */
export type Proposal =
  | { readonly kind: 'write'; readonly block: Uint8Array; readonly count: number }
  | { readonly kind: 'admin' | 'change'; readonly entry: Uint8Array }

/**
 * Throws unless the decoders that apply a proposal accept it. A committed entry that they refused
 * would stop all replicas of the range, also after a restart. So every proposal passes this check
 * in its final encoding, even if the node has built it itself (decision 0008).
 */
export function checkProposal(proposal: Proposal): void {
  try {
    if (proposal.kind === 'write') {
      const { count } = checkWriteBlock(proposal.block)
      assert(count > 0 && count === proposal.count, 'a block has one command for each of its timestamps')
    } else if (proposal.kind === 'admin') decodeAdminCommand(proposal.entry.subarray(ENTRY_HEADER_BYTES))
    else decodeReplicaChanges(proposal.entry.subarray(ENTRY_HEADER_BYTES))
  } catch (error) {
    // Bad input is refused where it arrives, so this is a bug. A coded error would just be retried.
    throw new InvariantViolation(`no replica could apply this proposal: ${error}`)
  }
}
