/** Waits for `work`, but returns false once `ms` have passed. */
export function endsWithin(work: Promise<unknown>, ms: number): Promise<boolean> {
  return new Promise((resolve, reject) => {
    const timer = setTimeout(resolve, ms, false)
    void work.finally(() => clearTimeout(timer)).then(() => resolve(true), reject)
  })
}
