//! The request headers of delegation.

use kgents_ports::delegation::{Amount, Token};

/// The value of `baggage` or `x-kgents-cap`. A token must survive being passed on, and none may
/// survive removal.
pub fn headers(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    let _ = Amount::parse(&text);
    let mut headers = vec![("baggage".to_owned(), text.into_owned())];
    let found = Token::find(&headers);
    Token::remove(&mut headers);
    assert_eq!(Token::find(&headers), Ok(None));
    if let Ok(Some(token)) = found {
        let others = headers.first().map(|(_, value)| value.as_str());
        let passed_on = [("baggage".to_owned(), token.baggage(others))];
        assert_eq!(Token::find(&passed_on), Ok(Some(token)));
    }
}
