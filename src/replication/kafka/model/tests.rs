mod broker;
mod clients;
