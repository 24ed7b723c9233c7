//! The words of questions about the mesh. Any other word is a name, or is not understood.

use super::text::is_in;
use crate::lexicon::{ALLOCATE, SETTLE, is_known};

// Word lists are separated by spaces.
pub(super) const REFUSED: &str =
    "denied refused rejected blocked denial denials forbidden reject refuse deny blocks denies";
pub(super) const FAILED: &str = "error errors fail fails failed failing failure failures crash \
    crashes crashed crashing erroring timeout timeouts timing timed";
pub(super) const HEALTH: &str = "health healthy unhealthy status working work works up down \
    running alive online offline reachable unreachable responding answering paused broken degraded \
    ok okay fine wrong problem problems";
pub(super) const SLOW: &str = "slow slower slowest latency latencies respond";
/// Verbs for what a caller does to an agent.
pub(super) const CALL: &str = "call calls called calling use uses used using invoke invokes \
    invoked invoking access accessed accessing reach talk talks talked talking";
/// Other verbs whose subject is a caller.
pub(super) const ACT: &str = "do done doing make made send sent spend spends spent consume \
    consumed allowed permitted";
pub(super) const ACTIVITY: &str = "activity activities request requests traffic event events log \
    logs trail history happen happened happening going callers message messages busy";
pub(super) const PERMITTED: &str = "can cannot may could allowed permitted access permission \
    permissions rights";
pub(super) const TOOLS: &str = "tool tools skills functions capabilities";
pub(super) const SPENDING: &str = "token tokens budget budgets balance quota allowance limit usage \
    spend spends spent spending consumption consume consumed cost costs left remaining remains used";
pub(super) const APPROVAL: &str = "approval approvals approve approved pending waiting wait waits \
    awaiting held hold review sign sign-off";
/// Words for an agent, which can be part of its name.
pub(super) const KIND: &str = "agent server service mcp bot";
/// What is left of "didn't" and the like after the apostrophe is split off.
pub(super) const NEGATED: &str = "didn doesn don isn aren wasn weren hasn haven couldn won";
pub(super) const FIRST_PERSON: &str = "i my me mine myself";

const OTHER: &str = "s t d m ll re ve able about actually again agents alert alerts always anything \
    anyway api apply applies audit average bad basically being besides break came cap cause caused \
    causing charge charged client clients close come comes coming constantly count describe \
    describes everybody ever even excluding exceeded exhausted exist exists expensive explain expose \
    few firing force frequently functions getting gets give gives go goes gone handle handled here \
    inference issue issues itself keep keeps key keys kgents lately latest llm long lot model models \
    money near newest off offer offers often ones other others past permit place policies policy \
    precisely previous provide provides reached really reason receive received recent recently \
    registered repeatedly report reset resets rest rule rules says servers served services something \
    stop stopped succeed succeeded successful suddenly system take takes task tasks things through \
    time times too tried trying very way went whether caller people return returns returned \
    returning idea";

/// Whether a word can be a name. "bill" and "grant" are verbs only in commands.
pub(super) fn may_be_name(word: &str) -> bool {
    let lists = [
        REFUSED,
        FAILED,
        HEALTH,
        SLOW,
        CALL,
        ACT,
        ACTIVITY,
        PERMITTED,
        TOOLS,
        SPENDING,
        APPROVAL,
        KIND,
        NEGATED,
        FIRST_PERSON,
        OTHER,
    ];
    let is_verb = ALLOCATE.contains(&word) || SETTLE.contains(&word);
    (is_verb || !is_known(word)) && !lists.iter().any(|list| is_in(list, word))
}
