import { CordilleraError } from '@cordillera/base'
import { logWriterTo, messageOf } from '@cordillera/runtime'

/** Prints the last line of a server. The advice for a client, to use another node, does not fit. */
export function printError(error: unknown, remedy?: string): void {
  logWriterTo(2).write(`cordillera: ${errorLine(error, () => remedy)}\n`)
}

/** An error brings its own advice in `details.remedy`, or gets that of `remedyOf`. */
export function errorLine(error: unknown, remedyOf = clientRemedy): string {
  const isKnown = error instanceof CordilleraError
  const own = isKnown ? error.details?.remedy : undefined
  const remedy = typeof own === 'string' ? own : remedyOf(error)
  const text = isKnown ? `${error.code}: ${error.message}` : `INTERNAL: ${messageOf(error)}`
  return (remedy === undefined ? text : `${text} (${remedy})`).replaceAll(/\s*\n\s*/g, ' ')
}

function clientRemedy(error: unknown): string | undefined {
  if (!(error instanceof CordilleraError)) return undefined
  if (error.code === 'OUTCOME_UNKNOWN') return 'it may have taken effect, or may still do so'
  if (error.retry === 'same-node') return 'try again in a moment'
  return error.retry === 'other-node' ? 'try again, or use another node with --endpoint' : undefined
}
