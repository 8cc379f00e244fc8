import { chmod, stat } from 'node:fs/promises'

/** LevelDB creates its files by the umask, so only their directory can keep other users out. */
export const PRIVATE_DIRECTORY = 0o700

/**
 * Closes an existing directory to everybody but its owner. A set-group-ID directory keeps the
 * rights of its group: that is how administrators and Kubernetes share a volume on purpose.
 *
 * Never rejects, because some file systems have no modes, and only the owner may change them.
 */
export async function makePrivate(path: string): Promise<void> {
  try {
    const { mode } = await stat(path)
    const unwanted = mode & 0o2000 ? 0o007 : 0o077
    if (mode & unwanted) await chmod(path, mode & 0o7777 & ~unwanted)
  } catch {}
}
