import { CordilleraError } from '@cordillera/base'
import { logWriterTo, messageOf } from '@cordillera/runtime'

export function printError(error: unknown): void {
  logWriterTo(2).write(`cordillera: ${errorLine(error)}\n`)
}

export function errorLine(error: unknown): string {
  const isKnown = error instanceof CordilleraError
  const text = isKnown ? `${error.code}: ${error.message}${remedy(error)}` : `INTERNAL: ${messageOf(error)}`
  return text.replaceAll(/\s*\n\s*/g, ' ')
}

/** Advice for the command line. An error brings its own in `details.remedy`, or gets its code's. */
function remedy(error: CordilleraError): string {
  if (typeof error.details?.remedy === 'string') return ` (${error.details.remedy})`
  if (error.code === 'OUTCOME_UNKNOWN') return ' (it may have taken effect, or may still do so)'
  if (error.retry === 'same-node') return ' (try again in a moment)'
  return error.retry === 'other-node' ? ' (try again, or use another node with --endpoint)' : ''
}
