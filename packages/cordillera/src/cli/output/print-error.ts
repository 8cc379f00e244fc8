import { CordilleraError } from '@cordillera/base'
import { logWriterTo, messageOf } from '@cordillera/runtime'

/** Advice that the library gives to programs, and the same advice for the command line. */
const ADVICE: readonly (readonly [RegExp, string])[] = [
  [/set "existing" to keep or replace/, 'add --existing keep or --existing replace'],
  [/use the option "overwrite"/, 'add --overwrite'],
  [/start over with "initial"/, 'start over with --initial'],
  [/call connect\('([^']+)'\)/, 'replace --data with --connect $1'],
]

export function printError(error: unknown): void {
  logWriterTo(2).write(`cordillera: ${errorLine(error)}\n`)
}

export function errorLine(error: unknown): string {
  const isKnown = error instanceof CordilleraError
  const text = isKnown ? `${error.code}: ${error.message}${remedy(error)}` : `INTERNAL: ${messageOf(error)}`
  return ADVICE.reduce((line, [library, command]) => line.replace(library, command), text).replaceAll(/\s*\n\s*/g, ' ')
}

function remedy(error: CordilleraError): string {
  if (typeof error.details?.remedy === 'string') return ` (${error.details.remedy})`
  if (error.code === 'OUTCOME_UNKNOWN') return ' (it may have taken effect, or may still do so)'
  if (error.retry === 'same-node') return ' (try again in a moment)'
  return error.retry === 'other-node' ? ' (try again, or use another node with --endpoint)' : ''
}
