//! Type assignability, and inference of type parameters.

use crate::types::Type;
use std::sync::Arc;

/// What is known of the types that are still to be found.
#[derive(Clone, Debug, Default)]
pub(crate) struct Mapping(Vec<(u32, Type)>);

impl Mapping {
    fn find(&self, ty: &Type) -> Option<&Type> {
        let Type::Param(wanted) = ty else { return None };
        self.0.iter().find(|(param, _)| param == wanted).map(|(_, found)| found)
    }

    pub(crate) fn add(&mut self, param: u32, ty: Type) {
        match self.0.iter_mut().find(|(known, _)| *known == param) {
            Some((_, found)) => *found = ty,
            None => self.0.push((param, ty)),
        }
    }

    /// Takes what is new in pairs that fit together; nothing if one does not.
    pub(crate) fn assign(&mut self, pairs: &[(&Type, &Type)]) -> bool {
        let mut trial = self.clone();
        let fits = pairs.iter().all(|(left, right)| trial.fits(left, right));
        if fits {
            *self = trial;
        }
        fits
    }

    fn fits(&mut self, left: &Type, right: &Type) -> bool {
        if let Type::Param(param) = right {
            match self.settle(left, *param) {
                Settled::Fits => return true,
                Settled::Contradicts => return false,
                Settled::Circular => {}
            }
        }
        if let Type::Param(param) = left {
            return matches!(self.settle(right, *param), Settled::Fits);
        }
        match (left, right) {
            (Type::Dyn | Type::Error, _) | (_, Type::Dyn | Type::Error) => true,
            (Type::Null, other) | (other, Type::Null) => is_nullable(other),
            (Type::List(left), Type::List(right)) | (Type::Optional(left), Type::Optional(right)) => {
                self.fits(left, right)
            }
            (Type::Map(left), Type::Map(right)) => self.fits(&left.0, &right.0) && self.fits(&left.1, &right.1),
            (Type::Type(_), Type::Type(_)) => true,
            _ => left == right,
        }
    }

    fn settle(&mut self, ty: &Type, param: u32) -> Settled {
        let wanted = Type::Param(param);
        if *ty == wanted {
            return Settled::Fits;
        }
        if let Some(known) = self.find(&wanted).cloned() {
            if *ty == known {
                return Settled::Fits;
            }
            if !self.fits(ty, &known) {
                return Settled::Contradicts;
            }
            let general = general(ty, &known).clone();
            if !self.mentions(&general, param) {
                self.add(param, general);
            }
            return Settled::Fits;
        }
        if self.mentions(ty, param) {
            return Settled::Circular;
        }
        self.add(param, ty.clone());
        Settled::Fits
    }

    /// Whether a type is, or is made of, this parameter.
    fn mentions(&self, ty: &Type, param: u32) -> bool {
        match ty {
            Type::Param(other) if *other == param => true,
            Type::Param(_) => self.find(ty).is_some_and(|found| self.mentions(found, param)),
            Type::List(one) | Type::Optional(one) | Type::Type(Some(one)) => self.mentions(one, param),
            Type::Map(two) => self.mentions(&two.0, param) || self.mentions(&two.1, param),
            _ => false,
        }
    }

    /// The type with all that is known; what is not becomes `dyn` if `finally`.
    pub(crate) fn substitute(&self, ty: &Type, finally: bool) -> Type {
        let inner = |ty: &Type| self.substitute(ty, finally);
        match ty {
            Type::Param(_) => match self.find(ty) {
                Some(found) => inner(found),
                None if finally => Type::Dyn,
                None => ty.clone(),
            },
            Type::List(one) => Type::list(inner(one)),
            Type::Optional(one) => Type::optional(inner(one)),
            Type::Map(two) => Type::map(inner(&two.0), inner(&two.1)),
            Type::Type(Some(one)) => Type::Type(Some(Arc::new(inner(one)))),
            _ => ty.clone(),
        }
    }
}

enum Settled {
    Fits,
    /// Another type is known already.
    Contradicts,
    /// The type is made of the parameter itself.
    Circular,
}

fn is_nullable(ty: &Type) -> bool {
    matches!(ty, Type::Null | Type::Optional(_) | Type::Opaque(_) | Type::Object(_) | Type::Duration | Type::Timestamp)
}

/// The one of two fitting types that says less.
pub(crate) fn general<'a>(left: &'a Type, right: &'a Type) -> &'a Type {
    if says_no_more(left, right) { left } else { right }
}

fn says_no_more(left: &Type, right: &Type) -> bool {
    match (left, right) {
        (Type::Dyn | Type::Param(_), _) => true,
        (_, Type::Dyn | Type::Param(_)) => false,
        (Type::List(left), Type::List(right)) | (Type::Optional(left), Type::Optional(right)) => {
            says_no_more(left, right)
        }
        (Type::Map(left), Type::Map(right)) => says_no_more(&left.0, &right.0) && says_no_more(&left.1, &right.1),
        (Type::Type(_), Type::Type(_)) => true,
        _ => left == right,
    }
}
