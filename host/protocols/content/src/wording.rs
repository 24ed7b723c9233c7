//! Judges whether a masked value could also be ordinary text.
//!
//! Masking each `postgres` of a conversation would garble it, and give the password away.

/// Any value is ordinary up to this length.
const ORDINARY_BYTES_MAX: usize = 5;
/// Longer letters or digits are no word or number by chance.
const WORD_BYTES_MAX: usize = 11;

/// Default passwords, and words that code and examples have in a password's place.
const COMMON: &str = "\
    access account admins anything application backend backup boolean change changed changeit \
    changeme client computer config confirm connect console content correct credential \
    credentials current database debian default deploy develop developer development different \
    disabled django docker elastic enabled encrypted example external forgot generated github \
    gitlab grafana hashed hidden incorrect internal internet invalid jenkins keycloak laravel \
    localhost manager mariadb masked master minioadmin missing mongodb nothing number object \
    optional oracle passphrase passwd password passwords placeholder postgres postgresql private \
    production project prompt public python rabbitmq random redacted removed replace required \
    sample secret secrets secure security server service something staging string support \
    system testing ubuntu undefined unknown updated username vagrant welcome whatever wordpress";

/// How much a value looks like other text.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Wording {
    /// A very short value, or a very common word or number, such as `admin` or `100000`.
    Ordinary,
    /// Another word or number, such as `swordfish` or `482916`. It may be a part of a longer one.
    Word,
    /// Nothing else is spelt like it.
    Distinct,
}

impl Wording {
    pub fn of(value: &str) -> Self {
        let bytes = value.as_bytes();
        let is_number = bytes.iter().all(u8::is_ascii_digit);
        let is_word = bytes.iter().all(u8::is_ascii_alphabetic)
            && (bytes.iter().skip(1).all(u8::is_ascii_lowercase)
                || bytes.iter().all(u8::is_ascii_uppercase));
        let is_common = || {
            let mut words = COMMON.split(' ');
            words.any(|word| word.eq_ignore_ascii_case(value))
                || (is_number && (value.ends_with("0000") || "1234567890".starts_with(value)))
        };
        match value.len() {
            ..=ORDINARY_BYTES_MAX => Self::Ordinary,
            length if length <= WORD_BYTES_MAX && (is_word || is_number) => {
                if is_common() {
                    Self::Ordinary
                } else {
                    Self::Word
                }
            }
            _ => Self::Distinct,
        }
    }
}
