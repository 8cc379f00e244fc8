import { execFileSync } from 'node:child_process'

/** Names the commit of this checkout, and says if files differ from it. */
export function commit() {
  try {
    const options = ['--always', '--abbrev=8', '--dirty= with changes']
    return `${execFileSync('git', ['describe', ...options], { cwd: new URL('.', import.meta.url), stdio: 'pipe' })}`.trim()
  } catch {
    return 'unknown'
  }
}
