//! A Boolean formula over atoms of any type.

/// A formula. Operands are evaluated in order.
#[derive(Debug, Clone)]
pub(crate) enum Logic<T> {
    Atom(T),
    Not(Box<Self>),
    All(Vec<Self>),
    Any(Vec<Self>),
}

/// An atom, and whether the formula is more likely to be true if the atom is.
pub(crate) type Signed<'a, T> = (&'a T, bool);

impl<T> Logic<T> {
    pub fn negated(self) -> Self {
        Self::Not(Box::new(self))
    }

    /// A conjunction, without conjunctions as its operands.
    pub fn all(operands: impl IntoIterator<Item = Self>) -> Self {
        let flat = operands.into_iter().flat_map(|operand| match operand {
            Self::All(inner) => inner,
            other => vec![other],
        });
        Self::All(flat.collect())
    }

    /// A disjunction, without disjunctions as its operands.
    pub fn any(operands: impl IntoIterator<Item = Self>) -> Self {
        let flat = operands.into_iter().flat_map(|operand| match operand {
            Self::Any(inner) => inner,
            other => vec![other],
        });
        Self::Any(flat.collect())
    }

    /// Replaces each atom by a formula. `None` if `replace` refuses one.
    pub fn try_map<U>(&self, replace: &mut impl FnMut(&T) -> Option<Logic<U>>) -> Option<Logic<U>> {
        let mut each = |operands: &[Self]| -> Option<Vec<_>> {
            operands.iter().map(|one| one.try_map(replace)).collect()
        };
        match self {
            Self::All(operands) => each(operands).map(Logic::All),
            Self::Any(operands) => each(operands).map(Logic::Any),
            Self::Not(operand) => operand.try_map(replace).map(Logic::negated),
            Self::Atom(atom) => replace(atom),
        }
    }

    /// All atoms, in order.
    pub fn atoms(&self) -> Vec<Signed<'_, T>> {
        self.evaluate(|_| None).1
    }

    /// Evaluates in three-valued (Kleene) logic, where `None` is unknown. Also returns the unknown
    /// atoms that the result depends on.
    pub fn evaluate<'a>(
        &'a self,
        mut value: impl FnMut(Signed<'a, T>) -> Option<bool>,
    ) -> (Option<bool>, Vec<Signed<'a, T>>) {
        let mut unknown = Vec::new();
        (self.visit(true, &mut value, &mut unknown), unknown)
    }

    fn visit<'a>(
        &'a self,
        is_positive: bool,
        value: &mut impl FnMut(Signed<'a, T>) -> Option<bool>,
        unknown: &mut Vec<Signed<'a, T>>,
    ) -> Option<bool> {
        let (operands, decisive) = match self {
            Self::Atom(atom) => {
                let result = value((atom, is_positive));
                unknown.extend(result.is_none().then_some((atom, is_positive)));
                return result;
            }
            Self::Not(operand) => return Some(!operand.visit(!is_positive, value, unknown)?),
            Self::All(operands) => (operands, false),
            Self::Any(operands) => (operands, true),
        };
        let before = unknown.len();
        for operand in operands {
            if operand.visit(is_positive, value, unknown) == Some(decisive) {
                unknown.truncate(before);
                return Some(decisive);
            }
        }
        (unknown.len() == before).then_some(!decisive)
    }
}
