import { CordilleraError, type Version } from '@cordillera/base'
import { lacksMemory } from '../dispatch/refusals.js'

export type StepOutcome = { readonly kind: 'done'; readonly version: Version } | StepFailure

/** The caller gets `error` if the coordinator cannot work around the failure. */
export type StepFailure = { readonly error: unknown } & (
  | { readonly kind: 'locked' } // Another transaction holds one of the keys.
  | { readonly kind: 'scattered' } // The keys are no longer in one range.
  | { readonly kind: 'expiring'; readonly expiresAt: Version } // A checked value has a TTL.
  | { readonly kind: 'aborted' } // Also the answer to a `recall` that finds nothing.
  | { readonly kind: 'unknown'; readonly isForgotten: boolean } // The step may have been applied.
  | { readonly kind: 'unavailable' | 'no-memory' | 'refused' }
)

/** True if the leader makes the step wait for a reservation or an earlier write. */
export function isQueued(outcome: StepOutcome): boolean {
  return (
    outcome.kind === 'locked' && outcome.error instanceof CordilleraError && outcome.error.details?.reserved === true
  )
}

export function failureOf(error: unknown): StepFailure {
  if (!(error instanceof CordilleraError)) return { kind: 'refused', error }
  const { code, details } = error
  if (code === 'OUTCOME_UNKNOWN') return { kind: 'unknown', isForgotten: details?.expired === true, error }
  if (code === 'UNAVAILABLE') return { kind: 'unavailable', error }
  if (code !== 'CONFLICT') return { kind: lacksMemory(error) ? 'no-memory' : 'refused', error }
  if (typeof details?.expiresAt === 'number') return { kind: 'expiring', expiresAt: details.expiresAt, error }
  if (details?.locked === true) return { kind: 'locked', error }
  return { kind: details?.scattered === true ? 'scattered' : 'aborted', error }
}
