// What `warrenctl doctor` finds, for the overview.
import { usePoll } from "../poll.js";
import { Card, Loaded, Notice } from "../ui/layout.jsx";

const TONES = /** @type {const} */ ({ critical: "bad", warning: "warn", note: "note" });

export function Findings() {
    /** @type {import("../poll.js").Polled<{findings: Finding[]}>} */
    const answer = usePoll("health/findings");
    return (
        <Card title="Health">
            <Loaded from={answer}>
                {({ findings }) =>
                    findings.length === 0 ? (
                        <p className="empty">No problems found.</p>
                    ) : (
                        findings.map((finding) => (
                            <Notice key={finding.problem} tone={TONES[finding.severity]}>
                                <b>{finding.problem}</b>
                                <span className="fix">Fix: {finding.fix}</span>
                            </Notice>
                        ))
                    )
                }
            </Loaded>
        </Card>
    );
}
