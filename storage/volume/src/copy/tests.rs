pub(super) mod power;
