//! Converts an embedder's Rust types to and from the values that cross to a guest.

use std::any::Any;
use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::Arc;

use super::drivers::Offloaded;
use super::types::{Kind, Type};

/// A value without the names and widths that its [`Type`] has.
pub enum Data {
    Unit,
    Bool(bool),
    Signed(i64),
    Unsigned(u64),
    Float(f64),
    Char(char),
    Text(String),
    /// A `list<u8>`.
    Bytes(Vec<u8>),
    /// The elements of a list, the fields of a tuple, record or flags, or the pairs of a map.
    Parts(Vec<Data>),
    /// A case of a variant, enum, option or result, by its position.
    Case(usize, Box<Data>),
    Resource(Box<Object>),
    /// A [`Stream`](super::stream::Stream).
    Stream(Box<dyn Any + Send>),
}

/// The Rust value of a WIT resource.
pub(crate) type Object = Offloaded<Arc<dyn Any + Send + Sync>>;

impl Data {
    pub fn case(index: usize, payload: Data) -> Self {
        Self::Case(index, Box::new(payload))
    }

    pub fn into_parts(self) -> Option<std::vec::IntoIter<Data>> {
        let Self::Parts(parts) = self else { return None };
        Some(parts.into_iter())
    }

    pub fn into_case(self) -> Option<(usize, Data)> {
        let Self::Case(index, payload) = self else { return None };
        Some((index, *payload))
    }

    /// Counts its values. Each byte of a string or list is one.
    pub(crate) fn size(&self) -> usize {
        match self {
            Self::Text(text) => text.len().max(1),
            Self::Bytes(bytes) => bytes.len().max(1),
            Self::Parts(parts) => parts.iter().map(Self::size).sum::<usize>().max(1),
            Self::Case(_, payload) => payload.size(),
            _ => 1,
        }
    }
}

/// A Rust type that a function of an [`Interface`](crate::Interface) can take and return.
///
/// Define your own structs and enums in [`wit_types!`](crate::wit_types). The methods are not part of the API.
#[diagnostic::on_unimplemented(note = "define your own structs and enums in `wit_types!`")]
pub trait WitType: Sized + Send + 'static {
    #[doc(hidden)]
    fn ty() -> Type;

    #[doc(hidden)]
    fn into_data(self) -> Data;

    /// Returns `None` only if `data` is not of [`Self::ty`].
    #[doc(hidden)]
    fn from_data(data: Data) -> Option<Self>;

    #[doc(hidden)]
    fn list_into_data(list: Vec<Self>) -> Data {
        Data::Parts(list.into_iter().map(Self::into_data).collect())
    }

    #[doc(hidden)]
    fn list_from_data(data: Data) -> Option<Vec<Self>> {
        data.into_parts()?.map(Self::from_data).collect()
    }
}

/// Defines structs and enums that implement [`WitType`].
///
/// A struct stands for a `record`, or for `flags` if all its fields are `bool`. An enum stands for a `variant` or an
/// `enum`; a case has at most one value. Fields and cases must have the order and names of the WIT, apart from case, `-`
/// and `_`. Attributes, such as `derive`, are kept.
#[macro_export]
macro_rules! wit_types {
    () => {};
    (
        $(#[$meta:meta])* $vis:vis struct $name:ident {
            $($(#[$field_meta:meta])* $field_vis:vis $field:ident: $ty:ty),+ $(,)?
        }
        $($rest:tt)*
    ) => {
        $(#[$meta])* $vis struct $name { $($(#[$field_meta])* $field_vis $field: $ty),+ }

        impl $crate::WitType for $name {
            fn ty() -> $crate::__wit::Type {
                let fields = ::std::vec![$((::std::stringify!($field), <$ty as $crate::WitType>::ty())),+];
                $crate::__wit::Type::named($crate::__wit::Kind::Record, fields)
            }

            fn into_data(self) -> $crate::__wit::Data {
                $crate::__wit::Data::Parts(::std::vec![$($crate::WitType::into_data(self.$field)),+])
            }

            fn from_data(data: $crate::__wit::Data) -> ::std::option::Option<Self> {
                let mut fields = data.into_parts()?;
                ::std::option::Option::Some(Self { $($field: $crate::WitType::from_data(fields.next()?)?),+ })
            }
        }

        $crate::wit_types! { $($rest)* }
    };
    (
        $(#[$meta:meta])* $vis:vis enum $name:ident {
            $($(#[$case_meta:meta])* $case:ident $(($ty:ty))?),+ $(,)?
        }
        $($rest:tt)*
    ) => {
        $(#[$meta])* $vis enum $name { $($(#[$case_meta])* $case $(($ty))?),+ }

        const _: () = {
            enum __Position { $($case),+ }

            impl $crate::WitType for $name {
                fn ty() -> $crate::__wit::Type {
                    let cases = ::std::vec![$((::std::stringify!($case), $crate::wit_types!(@type $($ty)?))),+];
                    $crate::__wit::Type::named($crate::__wit::Kind::Variant, cases)
                }

                fn into_data(self) -> $crate::__wit::Data {
                    match self {
                        $(Self::$case $(($crate::wit_types!(@bind value $ty)))? => $crate::__wit::Data::case(
                            __Position::$case as usize,
                            $crate::wit_types!(@data $(value $ty)?),
                        )),+
                    }
                }

                fn from_data(data: $crate::__wit::Data) -> ::std::option::Option<Self> {
                    let (index, _payload) = data.into_case()?;
                    $(if index == __Position::$case as usize {
                        let value = Self::$case $((<$ty as $crate::WitType>::from_data(_payload)?))?;
                        return ::std::option::Option::Some(value);
                    })+
                    ::std::option::Option::None
                }
            }
        };

        $crate::wit_types! { $($rest)* }
    };
    (@type) => { <() as $crate::WitType>::ty() };
    (@type $ty:ty) => { <$ty as $crate::WitType>::ty() };
    (@bind $value:ident $ty:ty) => { $value };
    (@data) => { $crate::__wit::Data::Unit };
    (@data $value:ident $ty:ty) => { $crate::WitType::into_data($value) };
}

macro_rules! scalars {
    ($($rust:ty: $kind:ident, $data:ident $({ $($more:item)* })?;)*) => {$(
        #[allow(clippy::useless_conversion, clippy::unnecessary_cast, reason = "some types are as wide as `Data`")]
        impl WitType for $rust {
            fn ty() -> Type {
                Type::simple(Kind::$kind)
            }

            fn into_data(self) -> Data {
                Data::$data(self.into())
            }

            fn from_data(data: Data) -> Option<Self> {
                let Data::$data(value) = data else { return None };
                Some(value as Self)
            }

            $($($more)*)?
        }
    )*};
}

scalars! {
    bool: Bool, Bool;
    u8: U8, Unsigned {
        fn list_into_data(list: Vec<Self>) -> Data {
            Data::Bytes(list)
        }

        fn list_from_data(data: Data) -> Option<Vec<Self>> {
            let Data::Bytes(bytes) = data else { return None };
            Some(bytes)
        }
    };
    u16: U16, Unsigned;
    u32: U32, Unsigned;
    u64: U64, Unsigned;
    i8: S8, Signed;
    i16: S16, Signed;
    i32: S32, Signed;
    i64: S64, Signed;
    f32: F32, Float;
    f64: F64, Float;
    char: Char, Char;
    String: String, Text;
}

impl WitType for () {
    fn ty() -> Type {
        Type::simple(Kind::Unit)
    }

    fn into_data(self) -> Data {
        Data::Unit
    }

    fn from_data(_: Data) -> Option<Self> {
        Some(())
    }
}

impl<T: WitType> WitType for Vec<T> {
    fn ty() -> Type {
        Type::of(Kind::List, vec![T::ty()])
    }

    fn into_data(self) -> Data {
        T::list_into_data(self)
    }

    fn from_data(data: Data) -> Option<Self> {
        T::list_from_data(data)
    }
}

impl<K: WitType + Ord, V: WitType> WitType for BTreeMap<K, V> {
    fn ty() -> Type {
        Type::of(Kind::Map, vec![K::ty(), V::ty()])
    }

    fn into_data(self) -> Data {
        Data::Parts(self.into_iter().map(WitType::into_data).collect())
    }

    fn from_data(data: Data) -> Option<Self> {
        data.into_parts()?.map(<(K, V)>::from_data).collect()
    }
}

impl<T: WitType> WitType for Option<T> {
    fn ty() -> Type {
        Type::of(Kind::Option, vec![<()>::ty(), T::ty()])
    }

    fn into_data(self) -> Data {
        self.map_or_else(|| Data::case(0, Data::Unit), |value| Data::case(1, value.into_data()))
    }

    fn from_data(data: Data) -> Option<Self> {
        match data.into_case()? {
            (0, _) => Some(None),
            (_, value) => T::from_data(value).map(Some),
        }
    }
}

impl<T: WitType, E: WitType> WitType for Result<T, E> {
    fn ty() -> Type {
        Type::of(Kind::Result, vec![T::ty(), E::ty()])
    }

    fn into_data(self) -> Data {
        self.map_or_else(|error| Data::case(1, error.into_data()), |value| Data::case(0, value.into_data()))
    }

    fn from_data(data: Data) -> Option<Self> {
        match data.into_case()? {
            (0, value) => T::from_data(value).map(Ok),
            (_, error) => E::from_data(error).map(Err),
        }
    }
}

macro_rules! tuples {
    () => {};
    ($first:ident $($rest:ident)*) => {
        impl<$first: WitType, $($rest: WitType),*> WitType for ($first, $($rest),*) {
            fn ty() -> Type {
                Type::of(Kind::Tuple, vec![$first::ty(), $($rest::ty()),*])
            }

            #[expect(non_snake_case, reason = "the values are named after their types")]
            fn into_data(self) -> Data {
                let ($first, $($rest),*) = self;
                Data::Parts(vec![$first.into_data(), $($rest.into_data()),*])
            }

            fn from_data(data: Data) -> Option<Self> {
                let mut parts = data.into_parts()?;
                Some(($first::from_data(parts.next()?)?, $($rest::from_data(parts.next()?)?),*))
            }
        }

        tuples!($($rest)*);
    };
}

tuples!(A B C D E F G H I J K L);

/// A WIT resource that passes to its receiver. `T` must be declared with
/// [`Interface::resource`](crate::Interface::resource).
#[derive(Debug)]
pub struct Own<T>(Arc<T>);

/// A WIT resource that a guest lends for one call: `borrow<…>`, or the `self` of a method.
#[derive(Debug)]
pub struct Borrowed<T>(Arc<T>);

impl<T> Own<T> {
    /// Wraps a value, to return it to a guest.
    pub fn new(value: T) -> Self {
        Self(Arc::new(value))
    }
}

impl<T> Clone for Borrowed<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

macro_rules! handles {
    ($($handle:ident: $kind:ident;)*) => {$(
        impl<T> Deref for $handle<T> {
            type Target = T;

            fn deref(&self) -> &T {
                &self.0
            }
        }

        impl<T: Send + Sync + 'static> WitType for $handle<T> {
            fn ty() -> Type {
                Type::of(Kind::$kind, vec![Type::resource_of::<T>()])
            }

            fn into_data(self) -> Data {
                Data::Resource(Box::new(Object::new(self.0)))
            }

            fn from_data(data: Data) -> Option<Self> {
                let Data::Resource(object) = data else { return None };
                object.into_inner().downcast().ok().map(Self)
            }
        }
    )*};
}

handles! {
    Own: Own;
    Borrowed: Borrow;
}
