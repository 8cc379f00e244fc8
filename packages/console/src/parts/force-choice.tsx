/** Lets an administrator make a change whose plan fails. */
export function ForceChoice({ isForced, onChange }: { isForced: boolean; onChange(isForced: boolean): void }) {
  return (
    <label className="row">
      <input className="switch" type="checkbox" checked={isForced} onChange={() => onChange(!isForced)} />
      Force it, even if zones, disk space or copies do not suffice
    </label>
  )
}
