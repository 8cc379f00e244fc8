import { fileURLToPath } from 'node:url'

// This code runs from `dist/bundle`, or without the bundle from `dist/cli`. The paths below are
// right in both places only while this file is directly in `cli/`.

/** The script of the `cordillera` command. */
export const COMMAND_SCRIPT = fileURLToPath(new URL('../bin.js', import.meta.url))
/** The script that the supervisor starts for each node of `start --processes`. */
export const PROCESS_SCRIPT = fileURLToPath(new URL('../process-main.js', import.meta.url))
/** The script that guards the job of `lock run`. */
export const WATCHDOG_SCRIPT = fileURLToPath(new URL('../watchdog-main.js', import.meta.url))
export const RUNBOOK = fileURLToPath(new URL('../../deploy/runbook.md', import.meta.url))
