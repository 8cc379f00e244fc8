import type { NodeId } from '@cordillera/base'
import type { StartConfig } from '../config/start-config.js'

/** A process finds its plan in this environment variable, as JSON. */
export const PLAN_VARIABLE = 'SUPERVISOR_PLAN'
/** The exit status of a process whose store is empty and may be deleted. */
export const RETIRED_STATUS = 75

export interface ProcessPlan {
  readonly index: number
  readonly count: number
  readonly config: StartConfig
  /** An `opening` process serves HTTP at once, a `joining` one when it is ready. */
  readonly role: 'opening' | 'joining' | 'retiring'
}

export type StopStage = 'http-closed' | 'drained'

/** One process asks, and the supervisor collects an answer from each, including the sender. */
export type SiblingRequest =
  /** Why is the process not ready? The answer is empty if it is. */
  | { readonly kind: 'readiness'; readonly balancer: string; readonly needsAllRanges: boolean }
  | { readonly kind: 'metrics' }
  /** Answered once the process has reached this stage. */
  | { readonly kind: StopStage }

/** By process. Null or missing if it did not answer in time. */
export type SiblingAnswers = readonly (string | null | undefined)[]

export type ToSupervisor =
  | { readonly kind: 'loaded' }
  | { readonly kind: 'started'; readonly nodeId: NodeId }
  | { readonly kind: 'broadcast'; readonly id: number; readonly request: SiblingRequest; readonly timeoutMs: number }
  | { readonly kind: 'answer'; readonly id: number; readonly answer: string | null }

export type ToProcess =
  | { readonly kind: 'stop'; readonly cause: string }
  | { readonly kind: 'request'; readonly id: number; readonly request: SiblingRequest }
  | { readonly kind: 'answers'; readonly id: number; readonly answers: SiblingAnswers }
