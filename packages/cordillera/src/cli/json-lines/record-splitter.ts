import { CordilleraError } from '@cordillera/base'
import { VALUE_BYTES_MAX } from '@cordillera/ranges'

export interface Place {
  /** Counts the splitter's units, from 1. */
  readonly number: number
  /** The line on which the record begins. */
  readonly line: number
}

/** The text of one entry or document, without white space around it. */
export interface JsonRecord extends Place {
  readonly text: string
}

/** Cuts text into records. Its own place is that of the record that it is reading. */
export interface RecordSplitter extends Place {
  readonly unit: 'line' | 'object'
  /** Appends the records that the text completes. Those before a fault are appended too. */
  push(text: string, records: JsonRecord[]): void
  end(records: JsonRecord[]): void
}

export function recordTooLarge({ unit }: RecordSplitter): CordilleraError {
  return new CordilleraError('VALUE_TOO_LARGE', {
    detail: `the ${unit} is too large, because a value can have at most ${VALUE_BYTES_MAX} bytes; if it wraps an array of documents, import only that array`,
  })
}
