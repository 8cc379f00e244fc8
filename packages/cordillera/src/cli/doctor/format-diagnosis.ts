import { type Diagnosis, type Finding, roughDuration } from '@cordillera/base'
import { cellText, formatTable } from '../output/table.js'

const INDENT = ' '.repeat(10)

export function formatDiagnosis({ findings, leaderChanges, checkedAt, lastBackupAt }: Diagnosis): string {
  let found = findings.length === 0 ? 'No problems found.\n' : formatFindings(findings)
  if (lastBackupAt !== undefined) {
    const ageMs = Math.max(0, Date.parse(checkedAt) - Date.parse(lastBackupAt))
    found += `Last backup: ${roughDuration(ageMs)} ago (${cellText(toSeconds(lastBackupAt))})\n`
  }
  if (leaderChanges.length === 0) return found
  const rows = leaderChanges.map(({ at, rangeId, leader, kind }) => [toSeconds(at), rangeId, leader, kind])
  const heading = 'Recent leader changes. Each can briefly cause "not leader", which is harmless:'
  return `${found}\n${heading}\n${formatTable(['AT', 'RANGE', 'NEW LEADER', 'BY'], rows)}`
}

/** Lines are not wrapped, so that commands can be copied. */
export function formatFindings(findings: readonly Finding[]): string {
  const width = Math.max(...findings.map(({ code }) => code.length))
  return findings
    .flatMap(({ severity, code, title, cause, next, since }) => [
      `${severity.toUpperCase().padEnd(INDENT.length)}${code.padEnd(width)}  ${title}${since === null ? '' : ` (since ${toSeconds(since)})`}`,
      INDENT + cause,
      `${INDENT}next: ${next}`,
    ])
    .map((line) => `${cellText(line)}\n`)
    .join('')
}

function toSeconds(isoTime: string): string {
  return isoTime.replace(/\.\d+Z$/, 'Z')
}
