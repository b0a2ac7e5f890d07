//! The hash functions of the packages bcrypt, bcryptjs and argon2.

#[rquickjs::module]
pub mod native {
    use crate::owned::{Bytes, throw};
    use ::argon2::{Algorithm, Argon2, AssociatedData, Block, Error, ParamsBuilder};
    use rquickjs::{Ctx, Object, Result};

    #[rquickjs::function]
    pub fn bcrypt(ctx: Ctx<'_>, key: Bytes, salt: Bytes, cost: u32) -> Result<Bytes> {
        match (key.0.len(), salt.0.try_into(), cost) {
            (1..=72, Ok(salt), 0..=31) => Ok(Bytes(::bcrypt::bcrypt(cost, salt, &key.0).to_vec())),
            _ => Err(throw(&ctx, "invalid key, salt or cost")),
        }
    }

    #[rquickjs::function]
    pub fn argon2(ctx: Ctx<'_>, input: Object<'_>) -> Result<Bytes> {
        let bytes = |name: &str| input.get(name).map(|Bytes(bytes)| bytes);
        let number = |name: &str| input.get::<_, u32>(name);
        let fail = |error: Error| throw(&ctx, error);
        let algorithms = [Algorithm::Argon2d, Algorithm::Argon2i, Algorithm::Argon2id];
        let algorithm = algorithms.get(number("type")? as usize).ok_or(Error::AlgorithmInvalid).map_err(fail)?;
        let params = ParamsBuilder::new()
            .m_cost(number("m")?)
            .t_cost(number("t")?)
            .p_cost(number("p")?)
            .data(AssociatedData::new(&bytes("data")?).map_err(fail)?)
            .build()
            .map_err(fail)?;
        let mut memory = allocate::<Block>(&ctx, params.block_count())?;
        let mut hash = allocate::<u8>(&ctx, number("hashLength")? as usize)?;
        Argon2::new_with_secret(&bytes("secret")?, *algorithm, number("version")?.try_into().map_err(fail)?, params)
            .map_err(fail)?
            .hash_password_into_with_memory(&bytes("password")?, &bytes("salt")?, &mut hash, &mut memory)
            .map_err(fail)?;
        Ok(Bytes(hash))
    }

    fn allocate<T: Clone + Default>(ctx: &Ctx<'_>, count: usize) -> Result<Vec<T>> {
        let mut items = Vec::new();
        items.try_reserve_exact(count).map_err(|_| throw(ctx, "the hash exceeds the container's memory limit"))?;
        items.resize(count, T::default());
        Ok(items)
    }
}
