import { execFileSync } from 'node:child_process'
import { ROOT } from '../../tools/paths.ts'

/** Names the commit of this checkout, and says if files differ from it. */
export function commit() {
  try {
    const options = ['--always', '--abbrev=8', '--dirty= with changes']
    return `${execFileSync('git', ['describe', ...options], { cwd: new URL('bench/support', ROOT), stdio: 'pipe' })}`.trim()
  } catch {
    return 'unknown'
  }
}
